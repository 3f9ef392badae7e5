// Carries IPv4 packets between TUN devices, with a delay and a rate limit.
//
// Usage: link CONTROL_FILE DESCRIPTOR...
//
// The host of the Nth descriptor has an address that ends in N. Each host has one uplink, which
// sends a packet once the earlier ones have left. All packets then take the same delay, so a queue
// for each sender is in the order of arrival. Unlike netem, this needs no kernel module.
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <math.h>
#include <netinet/ip.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "clock.h"

enum { MAX_HOSTS = 5, MTU = 1500, PACKETS_PER_TURN = 64 };

// An uplink drops a packet that would wait longer than this, as a router with a full buffer does.
static const double BUFFER_SECONDS = 0.1;

// Shared with `Control` in network.py.
struct control {
    double delay_seconds;
    // The limit of each uplink, or 0 for none.
    double bytes_per_second;
    // By sender and receiver. Includes headers and dropped packets.
    long sent_bytes[MAX_HOSTS][MAX_HOSTS];
    long is_cut_off[MAX_HOSTS];
    // The largest packet that each host can send, or 0 for any.
    long packet_limit[MAX_HOSTS];
};

struct packet {
    struct packet *next;
    double arrives_at;
    int receiver;
    size_t size;
    unsigned char data[];
};

struct uplink {
    struct packet *first;
    struct packet *last;
    double idle_at;
};

static volatile struct control *control;
static struct pollfd devices[MAX_HOSTS];
static struct uplink uplinks[MAX_HOSTS];
static int host_count;

static void enqueue(struct uplink *uplink, int receiver, const void *data, size_t size) {
    double leaves_at = now();
    double rate = control->bytes_per_second;
    if (rate > 0) {
        if (uplink->idle_at > leaves_at + BUFFER_SECONDS) return;
        leaves_at = fmax(leaves_at, uplink->idle_at) + size / rate;
        uplink->idle_at = leaves_at;
    }
    struct packet *packet = malloc(sizeof *packet + size);
    if (!packet) err(1, "malloc");
    packet->next = NULL;
    packet->arrives_at = leaves_at + control->delay_seconds;
    packet->receiver = receiver;
    packet->size = size;
    memcpy(packet->data, data, size);
    if (uplink->first) {
        uplink->last->next = packet;
    } else {
        uplink->first = packet;
    }
    uplink->last = packet;
}

// Takes a limited number of packets, so that a busy sender cannot delay deliveries.
static void receive(int sender) {
    for (int taken = 0; taken < PACKETS_PER_TURN; taken++) {
        union {
            struct iphdr header;
            unsigned char bytes[MTU];
        } packet;
        ssize_t size = read(devices[sender].fd, &packet, sizeof packet);
        if (size < (ssize_t)sizeof packet.header) return;
        int receiver = (int)(ntohl(packet.header.daddr) & 0xff) - 1;
        if (packet.header.version != 4 || receiver < 0 || receiver >= host_count) continue;
        control->sent_bytes[sender][receiver] += size;
        if (control->is_cut_off[sender] || control->is_cut_off[receiver]) continue;
        if (control->packet_limit[sender] > 0 && size > control->packet_limit[sender]) continue;
        enqueue(&uplinks[sender], receiver, &packet, size);
    }
}

// Delivers the packets that are due, and returns when the next one is.
static double deliver(struct uplink *uplink) {
    while (uplink->first && uplink->first->arrives_at <= now()) {
        struct packet *packet = uplink->first;
        if (write(devices[packet->receiver].fd, packet->data, packet->size) < 0) warn("write");
        uplink->first = packet->next;
        free(packet);
    }
    return uplink->first ? uplink->first->arrives_at : INFINITY;
}

int main(int argc, char **argv) {
    host_count = argc - 2;
    if (host_count < 1 || host_count > MAX_HOSTS) errx(2, "usage: link CONTROL_FILE DESCRIPTOR...");
    int file = open(argv[1], O_RDWR);
    control = mmap(NULL, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (control == MAP_FAILED) err(1, "%s", argv[1]);
    for (int host = 0; host < host_count; host++) {
        devices[host].fd = atoi(argv[host + 2]);
        devices[host].events = POLLIN;
    }
    for (;;) {
        double next_due = INFINITY;
        for (int host = 0; host < host_count; host++) {
            next_due = fmin(next_due, deliver(&uplinks[host]));
        }
        poll_until(devices, host_count, next_due);
        for (int host = 0; host < host_count; host++) {
            if (devices[host].revents) receive(host);
        }
    }
}
