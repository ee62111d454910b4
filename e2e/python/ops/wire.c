/* A long and thin way for IPv4 and TCP, where the kernel has no netem: wire DEVICE ROUND_TRIP_MS MBIT_PER_SECOND
 *
 * What is sent into the TUN device comes back later, as if its receiver had sent it. Swapping the addresses keeps
 * all checksums right. Each direction of each connection has the whole pace, behind a queue that drops what is too much. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <netinet/ip.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

enum { FLOWS = 256, PACKET_BYTES_MAX = 65536 };
static const long SECOND = 1000000000, QUEUE_NANOS = 50000000;

struct packet {
    struct packet *next;
    long due, length;
    unsigned char bytes[];
};

static struct flow {
    unsigned ports;
    long free_at;
    struct packet *first, *last;
} flows[FLOWS];
static int flows_used;

static long now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * SECOND + time.tv_nsec;
}

/* One without packets has nothing to remember, and is taken for another. */
static struct flow *flow_of(unsigned ports) {
    struct flow *idle = NULL;
    for (struct flow *flow = flows; flow < flows + flows_used; flow++) {
        if (flow->ports == ports) return flow;
        if (!flow->first) idle = flow;
    }
    if (!idle && flows_used < FLOWS) idle = &flows[flows_used++];
    if (idle) idle->ports = ports;
    return idle;
}

static void take(unsigned char *bytes, long length, long delay, long mbit) {
    struct iphdr *ip = (struct iphdr *)bytes;
    if (ip->version != 4 || ip->protocol != IPPROTO_TCP) return;
    unsigned sender = ip->saddr;
    ip->saddr = ip->daddr;
    ip->daddr = sender;
    struct flow *flow = flow_of(*(unsigned *)(bytes + 4 * ip->ihl));
    long at = now();
    if (!flow || flow->free_at > at + QUEUE_NANOS) return;
    flow->free_at = (flow->free_at > at ? flow->free_at : at) + length * 8000 / mbit;
    struct packet *packet = malloc(sizeof *packet + length);
    *packet = (struct packet){.due = flow->free_at + delay, .length = length};
    memcpy(packet->bytes, bytes, length);
    *(flow->first ? &flow->last->next : &flow->first) = packet;
    flow->last = packet;
}

/* Returns for how long nothing more is due. */
static long deliver(int device) {
    long next = now() + SECOND;
    for (struct flow *flow = flows; flow < flows + flows_used; flow++) {
        for (struct packet *packet; (packet = flow->first) && packet->due <= now(); free(packet)) {
            if (write(device, packet->bytes, packet->length) < 0) perror("wire");
            flow->first = packet->next;
        }
        if (flow->first && flow->first->due < next) next = flow->first->due;
    }
    long rest = next - now();
    return rest > 0 ? rest : 0;
}

int main(int count, char **words) {
    static _Alignas(struct iphdr) unsigned char bytes[PACKET_BYTES_MAX];
    struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI};
    if (count != 4) return 2;
    strncpy(request.ifr_name, words[1], IFNAMSIZ - 1);
    long delay = atol(words[2]) * (SECOND / 1000) / 2, mbit = atol(words[3]);
    int device = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    if (device < 0 || ioctl(device, TUNSETIFF, &request) < 0) return perror("wire"), 1;
    for (;;) {
        for (long length; (length = read(device, bytes, sizeof bytes)) > 0;) take(bytes, length, delay, mbit);
        long rest = deliver(device);
        ppoll(&(struct pollfd){device, POLLIN, 0}, 1, &(struct timespec){rest / SECOND, rest % SECOND}, NULL);
    }
}
