// slow_sync MICROSECONDS COMMAND…: runs the command so that each fsync and fdatasync lasts at least this long. Needs root.
//
// A seccomp filter hands these calls to this process, which syncs the file and responds when the time is over. A preloaded library
// would miss the syncs of keelfs's log, which do not pass through libc. Syncs do not wait for each other. O_SYNC is not delayed.
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define NS_PER_S 1000000000L

static long sync_ns;
static int listener;
static sem_t has_listener;

static void start_thread(void *(*function)(void *), void *argument) {
    pthread_t thread;
    errno = pthread_create(&thread, NULL, function, argument);
    if (errno) err(1, "cannot start a thread");
    pthread_detach(thread);
}

// Returns 0 or a negative errno.
static int sync_for(const struct seccomp_notif *call) {
    char path[64];
    snprintf(path, sizeof path, "/proc/%u/fd/%d", call->pid, (int)call->data.args[0]);
    int file = open(path, O_RDONLY | O_NONBLOCK);
    if (file < 0) return -errno;
    long result = syscall(call->data.nr, file);
    int error = result < 0 ? -errno : 0;
    close(file);
    return error;
}

static void *respond(void *argument) {
    struct seccomp_notif *call = argument;
    struct timespec end;
    clock_gettime(CLOCK_MONOTONIC, &end);
    end.tv_sec += (end.tv_nsec + sync_ns) / NS_PER_S;
    end.tv_nsec = (end.tv_nsec + sync_ns) % NS_PER_S;
    struct seccomp_notif_resp response = {.id = call->id, .error = sync_for(call)};
    clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &end, NULL);
    // This fails only if the caller no longer waits.
    ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
    free(call);
    return NULL;
}

static void *receive_calls(void *unused) {
    sem_wait(&has_listener);
    for (;;) {
        struct seccomp_notif *call = calloc(1, sizeof *call);
        int result = ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, call);
        if (result == 0) start_thread(respond, call);
        else if (errno == ENOENT || errno == EINTR) free(call);
        else err(1, "cannot receive a sync");
    }
    return unused;
}

static void install_filter(void) {
    struct sock_filter steps[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {sizeof steps / sizeof *steps, steps};
    listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &filter);
    if (listener < 0) err(1, "cannot install the seccomp filter");
    sem_post(&has_listener);
}

int main(int count, char **words) {
    if (count < 3) errx(2, "usage: slow_sync MICROSECONDS COMMAND...");
    sync_ns = atol(words[1]) * 1000;
    sem_init(&has_listener, 0, 0);
    // This thread starts first, so that it does not inherit the filter.
    start_thread(receive_calls, NULL);
    install_filter();
    pid_t child = fork();
    if (child < 0) err(1, "cannot fork");
    if (child == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        execvp(words[2], words + 2);
        err(127, "cannot run %s", words[2]);
    }
    int status;
    waitpid(child, &status, 0);
    return WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status);
}
