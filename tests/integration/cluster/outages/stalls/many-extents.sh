# Reads a file of very many extents, with and without a mount. The test fails if the node logs a stall.
# needs: python3

python3 "$SOURCES/outages/stalls/many_extents.py" mnt1/f
keelfs read /f >content
is $((512 << 10)) stat -c %s content
is '' sed s/xy//g content
cmp content mnt1/f
