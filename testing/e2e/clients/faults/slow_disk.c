/* slow_disk FILE COMMAND...: runs the command, and delays each of its syncs by the milliseconds that the file says at that moment.

   A seccomp filter hands only the syncs to a second process. strace would stop a server at every system call, which on a busy machine
   costs more than the delay, and a preloaded library cannot see the calls of a Go program. It needs root, and Linux 5.19. */

#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

static int listener;
static const char *delay_path;

/* The file is absent while the disk is healthy. */
static unsigned delay_ms(void) {
    unsigned milliseconds = 0;
    FILE *file = fopen(delay_path, "r");
    if (!file) return 0;
    if (fscanf(file, "%u", &milliseconds) != 1) errx(1, "%s has no number", delay_path);
    fclose(file);
    return milliseconds;
}

static void let_run(uint64_t call) {
    struct seccomp_notif_resp response = {.id = call, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
    /* ENOENT: the caller has been killed meanwhile. */
    if (ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response) != 0 && errno != ENOENT) err(1, "cannot let a sync run");
}

static void *let_run_later(void *call) {
    usleep(1000 * delay_ms());
    let_run((uintptr_t)call);
    return NULL;
}

/* Each delayed sync has a thread, so that syncs of different files overlap as on a disk. */
static void supervise(void) {
    for (;;) {
        struct seccomp_notif call = {0};
        pthread_t thread;
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call) != 0) {
            if (errno != ENOENT && errno != EINTR) err(1, "cannot receive a sync");
        } else if (delay_ms() == 0) {
            let_run(call.id);
        } else if (pthread_create(&thread, NULL, let_run_later, (void *)(uintptr_t)call.id) != 0 || pthread_detach(thread) != 0) {
            errx(1, "cannot start a thread");
        }
    }
}

int main(int count, char **arguments) {
    if (count < 3) errx(2, "usage: slow_disk FILE COMMAND...");
    delay_path = arguments[1];
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    /* As with a real sync, a signal that the server handles does not interrupt the wait. */
    unsigned flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
    if (listener < 0) err(1, "cannot install the filter");

    /* The command keeps this process's id, so that signals reach it. */
    pid_t supervisor = fork();
    if (supervisor < 0) err(1, "cannot fork");
    if (supervisor == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        supervise();
    }
    execvp(arguments[2], arguments + 2);
    err(1, "cannot run %s", arguments[2]);
}
