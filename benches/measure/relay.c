// relay MICROSECONDS DEVICE…: creates these TUN devices, and passes IPv4 packets between them after this delay. Needs root.
//
// The last byte of a packet's destination selects the device: 1 is the first. The rate has no limit. Unlike netem, this needs no
// module that small kernels lack.
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

#define NS_PER_S INT64_C(1000000000)
#define DEVICES_MAX 16
#define PACKETS_MAX 256
#define DESTINATION_LAST_BYTE 19

struct packet {
    int64_t due_ns;
    ssize_t length;
    unsigned char bytes[65536];
};

// A ring. All packets have the same delay, so the oldest is due first.
static struct packet queue[PACKETS_MAX];
static int oldest, queued;
static struct pollfd devices[DEVICES_MAX];
static int device_count;

static int64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * NS_PER_S + now.tv_nsec;
}

static int create_device(const char *name) {
    struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI};
    snprintf(request.ifr_name, IFNAMSIZ, "%s", name);
    int device = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    if (device < 0) err(1, "cannot open /dev/net/tun");
    int result = ioctl(device, TUNSETIFF, &request);
    if (result < 0) err(1, "cannot create %s", name);
    return device;
}

static void wait_for_work(void) {
    int64_t left_ns = queued ? queue[oldest].due_ns - now_ns() : NS_PER_S;
    if (left_ns < 0) left_ns = 0;
    struct timespec timeout = {left_ns / NS_PER_S, left_ns % NS_PER_S};
    // While the ring is full, new packets wait in the kernel.
    ppoll(devices, queued < PACKETS_MAX ? device_count : 0, &timeout, NULL);
}

static void receive(int device, int64_t delay_ns) {
    struct packet *packet = &queue[(oldest + queued) % PACKETS_MAX];
    packet->length = read(device, packet->bytes, sizeof packet->bytes);
    packet->due_ns = now_ns() + delay_ns;
    int version = packet->bytes[0] >> 4;
    if (packet->length > DESTINATION_LAST_BYTE && version == 4) queued++;
}

static void send_oldest(void) {
    struct packet *packet = &queue[oldest];
    int host = packet->bytes[DESTINATION_LAST_BYTE];
    if (host >= 1 && host <= device_count) {
        ssize_t written = write(devices[host - 1].fd, packet->bytes, packet->length);
        if (written < 0) warn("lost a packet for host %d", host);
    }
    oldest = (oldest + 1) % PACKETS_MAX;
    queued--;
}

int main(int count, char **words) {
    device_count = count - 2;
    if (device_count < 1 || device_count > DEVICES_MAX) errx(2, "usage: relay MICROSECONDS DEVICE...");
    int64_t delay_ns = atol(words[1]) * 1000;
    // By default, a timer may be 50 microseconds late.
    prctl(PR_SET_TIMERSLACK, 1);
    for (int i = 0; i < device_count; i++) {
        devices[i].fd = create_device(words[i + 2]);
        devices[i].events = POLLIN;
    }
    for (;;) {
        wait_for_work();
        for (int i = 0; i < device_count && queued < PACKETS_MAX; i++) {
            if (devices[i].revents & POLLIN) receive(devices[i].fd, delay_ns);
        }
        while (queued && queue[oldest].due_ns <= now_ns()) send_oldest();
    }
}
