/* Preloaded into a member, this makes its time pass SLOWDOWN times more slowly, from the moment in the file $SLOW_CLOCK_FILE.
   The file's eight bytes are nanoseconds of CLOCK_REALTIME, or zero while time still passes normally.

   libfaketime cannot do this, because Rust's locks and channels pass their deadlines straight to futex(2). */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <err.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/futex.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define SLOWDOWN 300
#define SECOND 1000000000L
/* A longer wait outlasts any run. It is cut to this before it is stretched, so that nothing overflows. */
#define WAIT_SECONDS_MAX 1000000L

struct epoll_event;
struct pollfd;

static const _Atomic int64_t *slow_since;
/* CLOCK_REALTIME minus CLOCK_MONOTONIC. */
static int64_t epoch;

static int (*real_clock_gettime)(clockid_t, struct timespec *);
static int (*real_clock_nanosleep)(clockid_t, int, const struct timespec *, struct timespec *);
static int (*real_epoll_wait)(int, struct epoll_event *, int, int);
static int (*real_poll)(struct pollfd *, unsigned long, int);
static long (*real_syscall)(long, ...);

static int64_t to_nanos(struct timespec time) { return time.tv_sec * SECOND + time.tv_nsec; }

static struct timespec from_nanos(int64_t nanos) { return (struct timespec){nanos / SECOND, nanos % SECOND}; }

/* When the slow time began on this clock. Zero if it has not begun, or if the clock measures CPU time. */
static int64_t start_on(clockid_t clock) {
    int64_t since = *slow_since;
    if (since == 0 || clock == CLOCK_REALTIME) return since;
    return clock == CLOCK_MONOTONIC || clock == CLOCK_BOOTTIME ? since - epoch : 0;
}

/* The real duration or deadline for one of the member's. */
static struct timespec stretch(clockid_t clock, int is_deadline, struct timespec time) {
    int64_t start = start_on(clock), origin = is_deadline ? start : 0;
    if (start == 0) return time;
    int64_t wait = time.tv_sec - origin / SECOND > WAIT_SECONDS_MAX ? WAIT_SECONDS_MAX * SECOND : to_nanos(time) - origin;
    return wait > 0 ? from_nanos(origin + wait * SLOWDOWN) : time;
}

static int stretch_millis(int millis) {
    if (*slow_since == 0 || millis <= 0) return millis;
    return millis < INT_MAX / SLOWDOWN ? millis * SLOWDOWN : INT_MAX;
}

__attribute__((constructor)) static void start(void) {
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    real_clock_nanosleep = dlsym(RTLD_NEXT, "clock_nanosleep");
    real_epoll_wait = dlsym(RTLD_NEXT, "epoll_wait");
    real_poll = dlsym(RTLD_NEXT, "poll");
    real_syscall = dlsym(RTLD_NEXT, "syscall");

    const char *path = getenv("SLOW_CLOCK_FILE");
    int file = path ? open(path, O_RDONLY) : -1;
    slow_since = mmap(NULL, sizeof *slow_since, PROT_READ, MAP_SHARED, file, 0);
    if (slow_since == MAP_FAILED) err(1, "cannot map SLOW_CLOCK_FILE");
    close(file);

    struct timespec real, monotonic;
    real_clock_gettime(CLOCK_REALTIME, &real);
    real_clock_gettime(CLOCK_MONOTONIC, &monotonic);
    epoch = to_nanos(real) - to_nanos(monotonic);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = real_clock_gettime(clock, time);
    int64_t start = start_on(clock);
    if (result == 0 && start != 0 && to_nanos(*time) > start) *time = from_nanos(start + (to_nanos(*time) - start) / SLOWDOWN);
    return result;
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *left) {
    struct timespec stretched = stretch(clock, flags & TIMER_ABSTIME, *time);
    int result = real_clock_nanosleep(clock, flags, &stretched, left);
    if (result != 0 && left && start_on(clock) != 0) *left = from_nanos(to_nanos(*left) / SLOWDOWN);
    return result;
}

int epoll_wait(int epoll, struct epoll_event *events, int capacity, int millis) {
    return real_epoll_wait(epoll, events, capacity, stretch_millis(millis));
}

int poll(struct pollfd *files, unsigned long length, int millis) { return real_poll(files, length, stretch_millis(millis)); }

/* Callers pass up to six arguments in registers, so it needs no va_list. */
long slowed_syscall(long number, long a, long b, long c, long d, long e, long f) __asm__("syscall");

long slowed_syscall(long number, long a, long b, long c, long d, long e, long f) {
    int operation = b & FUTEX_CMD_MASK;
    struct timespec stretched;
    if (number == SYS_futex && d != 0 && (operation == FUTEX_WAIT || operation == FUTEX_WAIT_BITSET)) {
        clockid_t clock = b & FUTEX_CLOCK_REALTIME ? CLOCK_REALTIME : CLOCK_MONOTONIC;
        stretched = stretch(clock, operation == FUTEX_WAIT_BITSET, *(const struct timespec *)d);
        d = (long)&stretched;
    }
    return real_syscall(number, a, b, c, d, e, f);
}
