// Preloaded into a process, this shifts its wall clock by the nanoseconds in the file CHAOS_CLOCK_FILE: one native
// 64-bit integer, which may change at any time. libfaketime cannot be used: it deadlocks with jemalloc at start.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000

static const volatile int64_t *offset;
static int (*next_clock_gettime)(clockid_t, struct timespec *);

__attribute__((constructor)) static void start(void) {
    const char *path = getenv("CHAOS_CLOCK_FILE");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    void *mapped = mmap(NULL, sizeof *offset, PROT_READ, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) abort();
    close(file);
    offset = mapped;
    next_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
}

static void shift(struct timespec *time, int sign) {
    int64_t nanos = time->tv_nsec + sign * (offset ? *offset : 0);
    int64_t rest = (nanos % SECOND + SECOND) % SECOND;
    time->tv_sec += (nanos - rest) / SECOND;
    time->tv_nsec = rest;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    // The allocator reads the clock before `start` has run.
    int failed = next_clock_gettime ? next_clock_gettime(clock, time) : syscall(SYS_clock_gettime, clock, time);
    if (!failed && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) shift(time, 1);
    return failed;
}

int gettimeofday(struct timeval *restrict time, void *restrict zone) {
    struct timespec now;
    (void)zone;
    if (clock_gettime(CLOCK_REALTIME, &now)) return -1;
    *time = (struct timeval){now.tv_sec, now.tv_nsec / 1000};
    return 0;
}

time_t time(time_t *result) {
    struct timespec now;
    if (clock_gettime(CLOCK_REALTIME, &now)) return -1;
    if (result) *result = now.tv_sec;
    return now.tv_sec;
}

// The kernel compares a deadline with the real clock. One within 31 years of zero is monotonic.
int pthread_cond_timedwait(pthread_cond_t *restrict condition, pthread_mutex_t *restrict mutex,
                           const struct timespec *restrict deadline) {
    struct timespec real = *deadline;
    if (real.tv_sec < 1000000000) return pthread_cond_clockwait(condition, mutex, CLOCK_MONOTONIC, &real);
    shift(&real, -1);
    return pthread_cond_clockwait(condition, mutex, CLOCK_REALTIME, &real);
}
