# A running mount keeps its options, and a later start uses the saved ones. Both are said.
# needs: mounts

# The harness may have given options.
keelfs cluster stop
keelfs cluster start -o defaults

says 'options: defaults' keelfs cluster start -o write-behind
follow 'apply -o write-behind'
keelfs cluster stop
says 'options: write-behind' keelfs cluster start
no_match 'keeps its options' said

says 'keeps its options' keelfs cluster start -o defaults --json
follow 'apply -o defaults'
# Other words for the same options are no change.
says 'options: defaults' keelfs cluster start -o rw
no_match 'keeps its options' said

# Two mounts need the option that accepts their risk.
refused 'with -o nosharecache' keelfs cluster start --dir new --mount 1=one --mount 2=two
test ! -e new
