# An unusual archive is restored as tar would unpack it, or the error says what to do.
# needs: bsdtar python3 xz

# headers TYPE NAME…: prints an archive without data. Each header states a size of 1, except that of the name `f`.
headers() {
    python3 "$SOURCES/backup/archives/headers.py" "$@"
}

# The size of a named pipe is ignored, and so is the size of a "file" whose name ends with a slash.
headers file a/ file b/ fifo c file f | keelfs restore - /sized
is 'a b c f' on_one_line ls mnt1/sized

# Thousands of missing parents and an obsolete compression are refused.
headers directory "$(printf 'directory/%.0s' {1..9000})" >deep
refused 'pack them too' keelfs restore deep /deep
headers file f | xz --format=lzma >old
refused 'lzma -dc' keelfs restore old /old
is sized ls -A mnt1

# bsdtar has a notation of its own for attributes.
touch f
setfattr -n user.a -v value f
for style in LIBARCHIVE ALL; do
    bsdtar -c --options "xattrheader=$style" f | keelfs restore - "/$style"
    says '"value"' getfattr -d "mnt1/$style/f"
done
