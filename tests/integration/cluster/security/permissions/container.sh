# Root of a user namespace, who runs this script, can change the files of the namespace's users, and no others.
# shellcheck shell=sh

fails() {
    ! "$@"
}

# These files belong to users and groups of the namespace. `tmp` is sticky.
chmod 640 file
touch -d @1 file
chown 8:9 file
test "$(stat -c '%a %u %g %Y' file)" = '640 8 9 1'
rm tmp/left

# The group of this file is outside the namespace.
chmod 600 mixed
touch -d @1 mixed
fails chown 8 mixed

# The owner and the group of this file are outside the namespace.
fails chmod 777 ours
fails chown 5 ours
fails touch -d @1 ours
