# Functions for the scripts about worn files: files with many small extents, or with much dead data.

# has_metric NAME COMPARISON NUMBER: compares the metric keelfs_NAME with the number.
has_metric() {
    local value
    value=$(keelfs metrics | awk -v name="keelfs_$1" '$1 == name { print int($2) }')
    test "$value" "$2" "$3"
}

# append_lines FILE COUNT: appends lines of 100 bytes, each with a write of its own.
append_lines() {
    seq -f %099g "$2" | dd of="$1" bs=100 iflag=fullblock oflag=append conv=notrunc status=none
}
