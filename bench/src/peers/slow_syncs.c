/* Preloaded into a server: each of its syncs takes a millisecond longer, as on a disk across a network. */

#define _GNU_SOURCE
#include <errno.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static void wait_for_the_network(void) {
    struct timespec left = {.tv_nsec = 1000 * 1000};
    while (nanosleep(&left, &left) != 0 && errno == EINTR) {}
}

int fsync(int file) {
    wait_for_the_network();
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    wait_for_the_network();
    return syscall(SYS_fdatasync, file);
}
