# A client that is far from its node keeps its lease, and so its cache, while another client changes other files.
# needs: mounts python3

python3 "$SOURCES/outages/stalls/delay.py" "$NODE2" "$NODE1" &
pids+=($!)
soon keelfs write /page /dev/null --node "$NODE2"
mounted far "$NODE2"

has_lease() {
    says 'keelfs_leases{holder="client"} 1' keelfs metrics
}

# A busy machine can end a lease too, so a round may be repeated.
keeps_lease() {
    # Without this pause, the rounds would count as steady use, for which every client keeps its lease.
    sleep 3
    cat far/page && sleep 0.5 && has_lease || return
    for _ in {1..20}; do
        keelfs write /log /dev/null || return
    done
    has_lease
}

soon keeps_lease
