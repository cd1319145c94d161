/* Delays packets like a long cable:   delay DEVICE MICROSECONDS
 *
 * Each packet that is routed into the TUN device comes out of it again after that time, and the
 * kernel then forwards it. Unlike a relay of bytes, this leaves TCP its real windows.
 * It prints a line once it is ready, and ends when its input closes.
 * hosts.py and the soak's network.rs create the device and its routes. */
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <malloc.h>
#include <poll.h>
#include <sched.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

enum { SECOND_NS = 1000000000 };
/* The largest IP packet, with room for the header that describes its segmentation. */
enum { PACKET_MAX = (64 << 10) + 64 };
/* Beyond this, packets wait in the device's queue, which drops them when it is full. */
enum { QUEUED_BYTES_MAX = 512 << 20 };

struct packet {
    struct packet *next;
    int64_t due;
    size_t size;
    char bytes[];
};

static struct packet *oldest, *newest;
static size_t queued_bytes;

static int64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * SECOND_NS + time.tv_nsec;
}

static int attach(const char *name) {
    struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI | IFF_VNET_HDR};
    snprintf(request.ifr_name, sizeof request.ifr_name, "%s", name);
    int device = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    if (device < 0) err(1, "/dev/net/tun");
    if (ioctl(device, TUNSETIFF, &request)) err(1, "%s", name);
    /* With segmentation offload, one read moves up to 64 KiB whatever the MTU is. */
    if (ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)) err(1, "offload on %s", name);
    return device;
}

static void receive(int device, int64_t delay_ns) {
    struct packet *packet = malloc(sizeof *packet + PACKET_MAX);
    if (!packet) err(1, "malloc");
    ssize_t size = read(device, packet->bytes, PACKET_MAX);
    if (size < 0) {
        if (errno != EAGAIN) err(1, "read");
        free(packet);
        return;
    }
    packet = realloc(packet, sizeof *packet + size);
    if (!packet) err(1, "realloc");
    packet->next = nullptr;
    packet->due = now() + delay_ns;
    packet->size = size;
    if (oldest) newest->next = packet;
    else oldest = packet;
    newest = packet;
    queued_bytes += size;
}

static void deliver_oldest(int device) {
    struct packet *packet = oldest;
    if (write(device, packet->bytes, packet->size) < 0) err(1, "write");
    oldest = packet->next;
    queued_bytes -= packet->size;
    free(packet);
}

int main(int argc, char **argv) {
    if (argc != 3) errx(2, "usage: delay DEVICE MICROSECONDS");
    int64_t delay_ns = atoll(argv[2]) * 1000;
    int device = attach(argv[1]);
    /* Returning freed memory to the kernel would cost page faults for every burst. */
    mallopt(M_TRIM_THRESHOLD, QUEUED_BYTES_MAX);
    prctl(PR_SET_TIMERSLACK, 1);
    /* A cable does not wait for a core. Without the privilege, busy cores lengthen the delay. */
    sched_setscheduler(0, SCHED_FIFO, &(struct sched_param){.sched_priority = 1});
    puts("ready");
    fflush(stdout);
    for (;;) {
        int64_t left = oldest ? oldest->due - now() : SECOND_NS;
        if (left < 0) left = 0;
        struct timespec timeout = {left / SECOND_NS, left % SECOND_NS};
        struct pollfd ready[] = {
            {.fd = device, .events = queued_bytes < QUEUED_BYTES_MAX ? POLLIN : 0},
            {.fd = STDIN_FILENO, .events = POLLIN},
        };
        if (ppoll(ready, 2, &timeout, nullptr) < 0 && errno != EINTR) err(1, "ppoll");
        if (ready[1].revents) return 0;
        /* Reads and writes take turns, so that a burst of either cannot hold up the other. */
        if (ready[0].revents) receive(device, delay_ns);
        if (oldest && oldest->due <= now()) deliver_oldest(device);
    }
}
