// Runs a program whose fsync and fdatasync calls take a chosen time. No other call is slowed.
//
// Usage: disk CONTROL_FILE PROGRAM ARGUMENT...
//
// A seccomp filter passes those calls to a child process, which lets each succeed when it is due,
// without syncing anything. Unlike a preloaded library, that also works for Go programs. The
// program replaces this process, so signals to the process ID reach it.
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <math.h>
#include <poll.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "clock.h"

// The headers can be older than the kernel.
#ifndef SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
#define SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV (1UL << 5)
#endif

enum { MAX_WAITING = 1024 };

// Shared with `Control` in disk.py.
struct control {
    double sync_seconds;
    // No sync returns before this time.
    double stalled_until;
    long syncs;
    // A sync also takes this long for each byte that the program has written since the last one.
    double byte_seconds;
};

struct sync {
    __u64 id;
    double due_at;
};

static volatile struct control *control;
static struct sync waiting[MAX_WAITING];
static int waiting_count;

// Returns the descriptor that reports the syncs of this process and its descendants.
static int intercept_syncs(void) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {.len = sizeof rules / sizeof *rules, .filter = rules};
    // Without the second flag, each signal of Go's scheduler would restart the wait.
    int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    int listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
    if (listener < 0) err(1, "seccomp, which needs root and Linux 5.19");
    return listener;
}

// Completes the syncs that are due, and returns when the next one is.
static double complete(int listener) {
    double next_due = INFINITY;
    for (int index = waiting_count - 1; index >= 0; index--) {
        double due_at = fmax(waiting[index].due_at, control->stalled_until);
        if (due_at > now()) {
            next_due = fmin(next_due, due_at);
            continue;
        }
        struct seccomp_notif_resp success = {.id = waiting[index].id};
        // This fails only if the caller has been killed.
        ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &success);
        waiting_count--;
        waiting[index] = waiting[waiting_count];
    }
    return next_due;
}

// Returns when the disk will have stored all that the program has written so far.
static double stored_at(void) {
    static double idle_at;
    static long counted;
    char path[32];
    snprintf(path, sizeof path, "/proc/%d/io", getppid());
    FILE *counters = fopen(path, "r");
    long written;
    if (!counters || fscanf(counters, "rchar: %*d wchar: %ld", &written) != 1) err(1, "%s", path);
    fclose(counters);
    idle_at = fmax(idle_at, now()) + (written - counted) * control->byte_seconds;
    counted = written;
    return idle_at;
}

static _Noreturn void serve(int listener) {
    for (;;) {
        struct pollfd calls = {.fd = listener, .events = POLLIN};
        poll_until(&calls, 1, complete(listener));
        if (!(calls.revents & POLLIN)) continue;
        struct seccomp_notif call = {0};
        // A signal can withdraw a call until it is received. The caller then repeats it.
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call) < 0) continue;
        if (waiting_count == MAX_WAITING) errx(1, "over %d syncs are waiting", MAX_WAITING);
        waiting[waiting_count].id = call.id;
        waiting[waiting_count].due_at = stored_at() + control->sync_seconds;
        waiting_count++;
        control->syncs++;
    }
}

int main(int argc, char **argv) {
    if (argc < 3) errx(2, "usage: disk CONTROL_FILE PROGRAM ARGUMENT...");
    int file = open(argv[1], O_RDWR | O_CLOEXEC);
    control = mmap(NULL, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (control == MAP_FAILED) err(1, "%s", argv[1]);
    int listener = intercept_syncs();
    pid_t child = fork();
    if (child < 0) err(1, "fork");
    if (child == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        serve(listener);
    }
    execvp(argv[2], argv + 2);
    err(1, "%s", argv[2]);
}
