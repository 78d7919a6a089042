# The directories for volumes and for Samba get their owners and modes with the commands of each toolbox.
# The test sets $COMMANDS to those lines of the pages, with $MOUNT instead of /srv/shared.
# needs: root coreutils busybox

umask 022
for toolbox in "${TOOLBOXES[@]}"; do
    export MOUNT=mnt1/$toolbox
    mkdir "$MOUNT"
    with_toolbox "$toolbox" sh -exc "$COMMANDS"
    is '1000:1000 1000:1000 999:999' on_one_line stat -c %u:%g "$MOUNT"/{app,files,postgres}
    is 'users 2775' stat -c '%G %a' "$MOUNT/office"
done
