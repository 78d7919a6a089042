# The files of the manual. Sourced after needs.bash.
# shellcheck shell=bash disable=SC2154 # needs.bash sets root

# copy_manual DIRECTORY: the copy keeps the layout of the source, so that its relative links work.
copy_manual() {
    local parts=(README.md CHANGELOG.md SEMANTICS.md CONTRIBUTING.md LICENSE docs contrib tests/FAULTS.md)
    tar -c -C "$root" --mode=u=rwX,go=rX,a-s "${parts[@]}" | tar -x -C "$1" --no-same-owner
}
