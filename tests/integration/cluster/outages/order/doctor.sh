# shellcheck shell=bash
# The exit code of `doctor` depends on the real machine.
examine() {
    keelfs doctor >said || true
}

# An installed engine is only worth a hint.
says 'docker is installed' set_up
container innocent /srv/home always
container finished /srv/shared/app no
examine
grep -E '^mounts +good +docker is installed.*--containers' said

# An engine that is slow says nothing about the mounts.
HANG=yes examine
grep -E '^mounts +not checked +no result within' said
grep -E '^mounts +good +/srv/shared responds' said

# A container that has failed at boot counts like one that runs.
container worker /srv/shared/app always '/srv/shared/app: no such file'
refused 'container worker (id-of-worker) uses the mount' keelfs doctor
docker start worker
refused 'container worker (id-of-worker) uses the mount' keelfs doctor
advice=$(grep -o 'keelfs setup[^`]*' said)
sh -c "$advice"
runs worker
examine
no_match -e --containers -e remount said
docker stop worker
