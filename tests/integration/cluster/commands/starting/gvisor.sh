# A mount would hang in gVisor, so it is refused. Only the version of the kernel is imitated here.
# needs: root mounts unshare

in_sandbox() {
    mount --bind version /proc/version
    refused 'the sandbox gVisor' keelfs cluster start --mount 1=point -o defaults
    follow 'continue without a mount'
    keelfs mkdir /works
}

keelfs cluster stop
echo 'Linux version 4.4.0 #1 SMP Sun Jan 10 15:06:54 PST 2016' >version
unshare --mount --pid --fork --kill-child --mount-proc bash -euxo pipefail -c "$(declare -f); in_sandbox"
# The directory is no longer closed.
touch point/file
