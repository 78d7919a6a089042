# Each kind of client sees all writes that have returned on a busy mount. The test sets $CS733_PORT.
# needs: mounts nc

mounted behind "$NODE1" -o write-behind
mounted pages "$NODE1" -o pages
mounted quorum "$NODE1" -o consistency=quorum
mounted second "$NODE1" -o write-behind
index=$(log_index)
keelfs watch / --since "$index" >events &
pids+=($!)

# read_log CLIENT: prints /$directory/log. CLIENT is a subcommand or a mount point.
read_log() {
    case $1 in
        read)
            keelfs read "/$directory/log"
            ;;
        txn)
            keelfs txn --read "/$directory/log=copy" >/dev/null
            cat copy
            ;;
        backup)
            keelfs backup "/$directory" --to saved.tar >/dev/null
            tar -xOf saved.tar --wildcards '*log'
            ;;
        lock)
            keelfs lock "/$directory/log" -- cat "mnt1/$directory/log"
            ;;
        *)
            cat "$1/$directory/log"
            ;;
    esac
}

# Each client reads a file that the busy mount has just borrowed.
for client in mnt1 pages quorum second read txn backup lock; do
    directory=for-$client
    start_writer "behind/$directory"
    lines_completed=$(wc -l <completed)
    read_log "$client" >seen
    lines_seen=$(wc -l <seen)
    test "$lines_seen" -ge "$lines_completed"
    seq "$lines_seen" | cmp - seen
    stop_writer
    rm completed
done
soon grep -P "close\t/$directory/log" events

# queue_files PREFIX: creates the files PREFIX1 to PREFIX20.
queue_files() {
    for n in {1..20}; do
        echo "$n" >"$1$n"
    done
}

# A transaction, a rename and a restore by other clients come after the queued changes.
queue_files "behind/$directory/a"
keelfs txn --rm "/$directory/a20"
test ! -e "behind/$directory/a20"
queue_files "behind/$directory/b"
mv "mnt1/$directory" mnt1/moved
is 20 cat behind/moved/b20
queue_files behind/moved/c
keelfs restore saved.tar /moved --replace
is log ls behind/moved

# A client of the cs733 protocol reads the last value.
for n in {1..20}; do
    echo "value$n" >behind/top
done
says value20 nc -N 127.0.0.1 "$CS733_PORT" <<<$'read top\r'
