# A git repository stays valid while three mounts use it in turn.
# shellcheck shell=sh

export GIT_CONFIG_GLOBAL=/dev/null GIT_AUTHOR_NAME=a GIT_AUTHOR_EMAIL=a@b GIT_COMMITTER_NAME=a GIT_COMMITTER_EMAIL=a@b

# Clone a local repository.
git init -q "$OUTSIDE/origin"
cp -r "$SOURCE/fs/state/locks" "$OUTSIDE/origin/"
git -C "$OUTSIDE/origin" add -A
git -C "$OUTSIDE/origin" commit -qm first
git clone -q "$OUTSIDE/origin" "$A/clone"
git -C "$B/clone" fsck --full --strict

# Commit a change.
echo changed >>"$B/clone/locks/mod.rs"
git -C "$B/clone" commit -qam second
git -C "$C/clone" fsck --full --strict
test "$(git -C "$C/clone" log --oneline | wc -l)" = 2
uncommitted=$(git -C "$C/clone" status --porcelain)
test -z "$uncommitted"

# Pack the objects.
git -C "$A/clone" gc -q
git -C "$B/clone" fsck --full --strict
