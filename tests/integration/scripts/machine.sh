# A new machine with Debian, made of mocks in the directory $HOME. It has all packages and a current Rust, until a test takes them away.
# PATH contains only that directory, so nothing is installed or downloaded. Sourced in the root of the source.
# shellcheck shell=bash
# shellcheck disable=SC2016 # the mocks expand their variables when they run

# mock NAME COMMANDS
mock() {
    rm -f "$HOME/bin/$1"
    printf '#!/bin/sh\n%s\n' "$2" >"$HOME/bin/$1"
    chmod +x "$HOME/bin/$1"
}

# without PROGRAM…
without() {
    (cd "$HOME/bin" && rm "$@")
}

# rust_in DIRECTORY VERSION: its cargo notes each build in $HOME/built.
rust_in() {
    local program
    mkdir -p "$1"
    for program in cargo rustc; do
        printf '#!/bin/sh\nif [ "$1" = --version ]; then echo %s %s; else echo %s >>~/built; fi\n' $program "$2" "$2" >"$1/$program"
        chmod +x "$1/$program"
    done
}

as_user() {
    mock id 'echo 1000'
}

# A rustup that has only its default toolchain, and can install others.
with_rustup() {
    mock rustup '
case $1 in
    which) ls ~/toolchains/"$3"/cargo ;;
    toolchain) mkdir ~/toolchains && cp -r ~/new-rust ~/toolchains/"$3" ;;
esac'
}

# refuses TEXT COMMAND…: the command must end with code 1 before any build, and its error must contain the text.
refuses() {
    local ended=0
    "${@:2}" 2>"$HOME/said" || ended=$?
    cat "$HOME/said"
    [ $ended = 1 ]
    [ ! -e "$HOME/built" ]
    says "$1"
}

# builds_with VERSION COMMAND…
builds_with() {
    "${@:2}" 2>"$HOME/said"
    [ "$(sort -u "$HOME/built")" = "$1" ]
    rm "$HOME/built"
}

says() {
    grep -F -- "$1" "$HOME/said"
}

# Runs the commands that the last error has recommended, the last one first.
follow_the_advice() {
    sed -n 's/.*run: //p' "$HOME/said" | tac >"$HOME/advice"
    sh -e "$HOME/advice"
}

mkdir -p "$HOME/bin" "$HOME/target/release"
read -ra programs <<<"$(grep -v '^#' tests/basic-programs.txt | cut -d ' ' -f 2- | xargs)"
for program in "${programs[@]}"; do
    if path=$(type -P "$program"); then
        ln -s "$path" "$HOME/bin/"
    else
        mock "$program" true
    fi
done
export PATH=$HOME/bin CARGO_TARGET_DIR=$HOME/target
unset CARGO_HOME RUSTC RUSTUP_TOOLCHAIN

mapfile -t programs < <(sed -n 's/^ *need\(_unpacked\)\? \([a-z][^ ]*\) .*/\2/p' scripts/cluster scripts/test)
for program in cc "${programs[@]}"; do
    mock "$program" true
done
mock sudo 'exec "$@"'
mock keelfs 'echo "$@"'
cp "$HOME/bin/keelfs" "$HOME/target/release/"
without keelfs

rust_version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
rust_in "$HOME/bin" "$rust_version.0"
# What rustup installs. As text, this version would be less than the required one.
rust_in "$HOME/new-rust" 1.1000.0

touch "$HOME/certificates"
mock dpkg-query '[ -e ~/certificates ] && printf installed'
mock curl '[ -e ~/certificates ] && echo "echo \$* >~/rustup-options && mkdir -p ~/.cargo && cp -r ~/new-rust ~/.cargo/bin"'
cp "$HOME/bin/curl" "$HOME/curl"
# As on Ubuntu 22.04, there is no package rust-coreutils.
mock apt-get '
[ "$1" != update ] || exec touch ~/lists
[ -e ~/lists ] || exit 100
case "$*" in *rust-coreutils*) exit 100 ;; *--simulate*) exit ;; esac
for word; do
    case $word in
        vim) cp ~/bin/getfattr ~/bin/vim ;;
        ca-certificates) touch ~/certificates ;;
        curl) cp ~/curl ~/bin/curl ;;
        fuse3) cp ~/bin/getfattr ~/bin/fusermount3 ;;
        build-essential) cp ~/bin/getfattr ~/bin/cc ;;
    esac
done'
