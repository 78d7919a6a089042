// For LD_PRELOAD: lets a socket take the place of /dev/fuse.

#include <fcntl.h>
#include <linux/fuse.h>
#include <linux/ioctl.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

int ioctl(int file, unsigned long request, void *argument) {
    if (request == FUSE_DEV_IOC_CLONE) {
        return dup2(*(int *)argument, file) < 0 ? -1 : 0;
    }
    return syscall(SYS_ioctl, file, request, argument);
}

// The notification that raises a size ends with a null pointer, for which a socket would refuse the whole message. The
// kernel then waits for the lock of a page, for which the file `locked-page` stands.
ssize_t writev(int file, const struct iovec *parts, int count) {
    int raises_size = count > 0 && parts[count - 1].iov_base == NULL;
    ssize_t written = syscall(SYS_writev, file, parts, count - raises_size);
    while (raises_size && syscall(SYS_faccessat, AT_FDCWD, "locked-page", F_OK) == 0) {
        usleep(1000);
    }
    return written;
}
