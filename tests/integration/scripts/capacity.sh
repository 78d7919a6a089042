# scripts/lib/capacity.bash on a host with 64 processors and 256 GiB, in cgroups of both versions.
# shellcheck shell=bash
set -euxo pipefail
# shellcheck source=scripts/lib/capacity.bash
source scripts/lib/capacity.bash

system_root=$HOME
cd
mkdir -p bin proc/self sys/fs/cgroup/{outer/inner,cpu,memory}
# shellcheck disable=SC2016 # the mock expands the variable
printf '#!/bin/sh\necho "${OMP_NUM_THREADS-64}"\n' >bin/nproc
chmod +x bin/nproc
export PATH=$HOME/bin:$PATH OMP_NUM_THREADS=128
echo "MemAvailable:   $((256 << 20)) kB" >proc/meminfo

disk_free_mib=100000
free_mib() {
    echo $disk_free_mib
}

# allows JOBS NODES
allows() {
    [ "$(build_jobs) $(test_nodes .)" = "$*" ]
}

echo 0::/outer/inner >proc/self/cgroup
echo max 100000 >sys/fs/cgroup/outer/inner/cpu.max
echo max >sys/fs/cgroup/outer/inner/memory.max
allows 64 16
echo 200000 100000 >sys/fs/cgroup/outer/cpu.max
allows 2 14
echo $((2 << 30)) >sys/fs/cgroup/outer/memory.max
allows 1 8

# With version 1, a container sees its own cgroup at the top.
printf '%s\n' 2:cpu,cpuacct:/docker/id 1:memory:/docker/id >proc/self/cgroup
echo -1 >sys/fs/cgroup/cpu/cpu.cfs_quota_us
echo 100000 >sys/fs/cgroup/cpu/cpu.cfs_period_us
echo $((6 << 30)) >sys/fs/cgroup/memory/memory.limit_in_bytes
allows 4 16
echo 50000 >sys/fs/cgroup/cpu/cpu.cfs_quota_us
allows 1 7

disk_free_mib=3072
allows 1 6
