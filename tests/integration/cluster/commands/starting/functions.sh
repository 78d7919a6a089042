# follow GOAL: runs the command that the file `said` recommends for this goal.
follow() {
    local advice
    advice=$(sed -n "s/.*to $1, run: //p" said)
    [ -n "$advice" ] || return
    eval "$advice"
}
