// Times are seconds of the clock that Python's `time.monotonic` reads.
#include <math.h>
#include <poll.h>
#include <time.h>

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

// Waits for an event or the deadline, but for less than a second.
static void poll_until(struct pollfd *files, int count, double deadline) {
    double seconds = fmin(fmax(deadline - now(), 0), 0.9);
    struct timespec timeout = {.tv_nsec = seconds * 1e9};
    ppoll(files, count, &timeout, NULL);
}
