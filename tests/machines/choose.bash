#!/usr/bin/env bash
# choose.bash SEED: prints the events of a seed. Each line calls a function of events.bash.
set -euo pipefail
seed=$1
draws=0
machines=(keel1 keel2 keel3 web)

# draw CHOICE…: sets `drawn`. $RANDOM differs between the releases of bash.
draw() {
    local choices=("$@") hash
    draws=$((draws + 1))
    hash=$(md5sum <<<"$seed $draws")
    drawn=${choices[0x${hash:0:7} % $#]}
}

shuffle_machines() {
    local place machine
    for place in 0 1 2 3; do
        draw 0 1 2 3
        machine=${machines[place]}
        machines[place]=${machines[drawn]}
        machines[drawn]=$machine
    done
}

shuffle_machines
draw 0 2 3 4
echo "set_up ${machines[*]:0:drawn}"

# An estimate, so that the events do not depend on the speed of the machine.
planned_seconds=0
while [ $planned_seconds -lt 150 ]; do
    shuffle_machines
    draw 5 10 20 35 50 90
    seconds=$drawn
    draw cut_off cut_off pause slow_link kill_mounts power_off_one power_off_all power_off_all
    case $drawn in
        cut_off | pause)
            echo "$drawn ${machines[0]} $seconds"
            ;;
        slow_link)
            seconds=20
            draw 1mbit 4mbit 10mbit
            echo "slow_link ${machines[0]} $seconds $drawn"
            ;;
        kill_mounts | power_off_one)
            seconds=15
            echo "$drawn ${machines[0]}"
            ;;
        power_off_all)
            echo "power_off_all ${machines[0]}"
            shuffle_machines
            draw 0 5 40
            echo "boot_all $drawn ${machines[*]}"
            seconds=$((drawn + 25))
            ;;
    esac
    planned_seconds=$((planned_seconds + seconds + 10))
done
