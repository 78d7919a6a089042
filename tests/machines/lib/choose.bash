#!/usr/bin/env bash
# choose.bash [outages-]NUMBER: prints the events of a seed. Each line calls a function of events.bash or outages.bash.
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

choose_events() {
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
}

# choose_outage KIND MACHINE
choose_outage() {
    case $1 in
        switch_off_all) echo "switch_off 45" ;;
        switch_off) echo "switch_off 45 $2" ;;
        take_lock) echo "take_lock $2 ${forms[$2]}" ;;
        clock_behind) echo "boot_with_clock $2 -5y" ;;
        clock_ahead) echo "boot_with_clock $2 +5y" ;;
        *) echo "$1 $2" ;;
    esac
}

# choose_during_long_cut MACHINE: while a node is absent, the majority needs both other nodes.
choose_during_long_cut() {
    local kind
    echo "begin_long_cut $1"
    for kind in take_lock kill_mounts switch_off clock_behind; do
        drawn=web
        if [ "$1" = web ]; then
            draw keel1 keel2 keel3
        fi
        choose_outage $kind "$drawn"
    done
    echo end_long_cut
}

# A pause, a loss and a boot, in any order. The number selects the kinds, so that ten seeds in a row have all kinds.
choose_short_outages() {
    local number=$((10#${seed#*-})) place kinds
    local pauses=(switch_off_all switch_off) losses=(take_lock kill_mounts) boots=(clock_behind clock_ahead power_off_cut_off)
    kinds=("${pauses[number % 2]}" "${losses[number / 2 % 2]}" "${boots[number % 3]}")
    draw '0 1 2' '0 2 1' '1 0 2' '1 2 0' '2 0 1' '2 1 0'
    for place in $drawn; do
        shuffle_machines
        choose_outage "${kinds[place]}" "${machines[0]}"
    done
}

choose_outages() {
    local place
    declare -A forms
    echo set_up_hosts
    shuffle_machines
    for place in 0 1 2 3; do
        forms[${machines[place]}]=unit
        if [ $place -lt 2 ]; then
            forms[${machines[place]}]=container
        fi
        echo "run_services ${machines[place]} ${forms[${machines[place]}]}"
    done
    echo await_services
    # Any ten seeds in a row have one long cut of the client, and one of a node.
    case $seed in
        *0) choose_during_long_cut web ;;
        *5) draw keel1 keel2 keel3 && choose_during_long_cut "$drawn" ;;
        *) choose_short_outages ;;
    esac
}

case $seed in
    outages-*) choose_outages ;;
    *) choose_events ;;
esac
