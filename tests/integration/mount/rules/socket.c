// For LD_PRELOAD: lets a socket take the place of /dev/fuse.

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

// The notification that raises a size ends with a null pointer, for which a socket would refuse the whole message.
ssize_t writev(int file, const struct iovec *parts, int count) {
    if (count > 0 && parts[count - 1].iov_base == NULL) {
        count--;
    }
    return syscall(SYS_writev, file, parts, count);
}
