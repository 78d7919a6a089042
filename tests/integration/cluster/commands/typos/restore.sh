# `keelfs restore --replace` refuses a target that was probably not meant.

mkdir -p mnt1/projects/web mnt1/payroll
echo plan >mnt1/projects/web/plan
echo march >mnt1/payroll/march
keelfs backup /projects/web --to web.tar
tar -cf other.tar -C mnt1/projects .

# A backup does not replace a directory above its origin. The error suggests the right command.
refused 'keelfs restore web.tar /projects/web --replace' keelfs restore web.tar --replace
refused 'keelfs restore web.tar /projects/web --replace' keelfs restore web.tar / --replace
refused 'keelfs restore web.tar /projects/web --replace' keelfs restore web.tar /projects --replace

# That command stays on the cluster that was named.
refused '/projects/web --replace --dir cluster`' keelfs restore web.tar --dir cluster
refused '/projects/web --replace --node ' keelfs restore web.tar --replace --node "$NODE1"
has_said "$NODE1"

# An archive of tar does not replace the whole tree, and an empty archive replaces nothing.
refused 'no backup of the whole tree' keelfs restore other.tar --replace
refused 'no files' keelfs restore /dev/zero /payroll --replace

# --force overrides the check.
keelfs restore web.tar /projects --replace --force
is march cat mnt1/payroll/march
is plan cat mnt1/projects/plan

# A backup of the whole tree needs no --force.
keelfs backup --to full.tar
keelfs restore full.tar --replace
is 'payroll projects' on_one_line ls -A mnt1
