# The scripts of contrib/keelfs.k3s.yaml. No Kubernetes runs here: Docker starts them with the mounts, variables and capabilities
# that local-path-provisioner gives its helper pod (createHelperPod in its provisioner.go).
# shellcheck shell=bash disable=SC2154 # run.bash sources the files that set the variables

claim_bytes=$((8 << 20))

yaml_to_json() {
    on keel1 python3 -c 'import json, sys, yaml; json.dump(list(yaml.safe_load_all(sys.stdin)), sys.stdout)'
}

# recipe_setting KEY: of the ConfigMap.
recipe_setting() {
    jq --exit-status --raw-output --arg key "$1" '.[] | select(.kind == "ConfigMap") | .data[$key]' recipe.json
}

# Debian builds BusyBox without setfattr. The real image has it, from the default configuration of BusyBox.
import_helper() {
    local disk=/run/$1/disk program
    mkdir -p "$disk"/{helper/bin,script}
    for program in sh grep chmod mkdir rm dd; do
        ln -s busybox "$disk/helper/bin/$program"
    done
    import_image "$1" helper /bin/{busybox,setfattr}
    recipe_setting setup >"$disk/script/setup"
    recipe_setting teardown >"$disk/script/teardown"
}

# helper_pod MACHINE SCRIPT VOLUME: like the kubelet, --volume creates a missing directory.
helper_pod() {
    local capabilities
    mapfile -t capabilities < <(jq --raw-output '.[0].spec.containers[0].securityContext.capabilities.add[]' helper.json)
    on "$1" docker run --rm "${capabilities[@]/#/--cap-add=}" --volume /script:/script:ro --volume "${3%/*}:${3%/*}" \
        --env "VOL_DIR=$3" --env VOL_MODE=Filesystem --env "VOL_SIZE_BYTES=$claim_bytes" helper /bin/sh "/script/$2"
}

# pod VOLUME USER COMMAND…
pod() {
    on web docker run --rm --volume "$1:/data" --user "$2" helper "${@:3}"
}

# check_refused MESSAGE COMMAND…
check_refused() {
    if "${@:2}" >refusal 2>&1 || ! grep -q "$1" refusal; then
        violation "${*:2}: expected '$1', got '$(<refusal)'"
    fi
}

# The provisioner repeats a script whose result it has missed, and on any machine.
provide_claim() {
    local volume machine
    yaml_to_json <"$repository/contrib/keelfs.k3s.yaml" >recipe.json
    recipe_setting helperPod.yaml | yaml_to_json >helper.json
    volume=$(recipe_setting config.json | jq --exit-status --raw-output .sharedFileSystemPath)/pvc-1_default_uploads
    for machine in web keel2; do
        import_helper "$machine"
        helper_pod "$machine" setup "$volume"
    done
    check_claim "$volume"
    for machine in keel2 web; do
        helper_pod "$machine" teardown "$volume"
        on keel1 test ! -e "$volume" || violation "the volume of a deleted claim remains"
    done
    check_refused 'keelfs is not mounted' helper_pod web setup /srv/local/pvc-2
    check_refused 'keelfs is not mounted' helper_pod web teardown /srv/local/pvc-2
}

# check_claim VOLUME
check_claim() {
    [ "$(on keel1 df --block-size 1 --output=size "$1" | tail -n 1)" -eq $claim_bytes ] || violation "df shows another size than the claim"
    pod "$1" 1000 dd if=/dev/urandom of=/data/first bs=1M count=6 status=none
    check_refused 'quota exceeded' pod "$1" 1000 dd if=/dev/urandom of=/data/second bs=1M count=6
    check_refused 'not permitted' pod "$1" 0 setfattr -n user.keelfs.quota -v 0 /data
    check_refused 'Permission denied' on keel1 setpriv --reuid 1000 ls "$1"
    on keel1 setfattr -n user.keelfs.quota -v 20G "$1"
    pod "$1" 1000 dd if=/dev/urandom of=/data/second bs=1M count=6 status=none
}
