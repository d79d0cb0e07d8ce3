// disk-delay FILE PROGRAM [ARGUMENT...] becomes the program, and delays its syncs by the milliseconds in FILE: one
// native 64-bit integer, which may change at any time. While it is negative, all the calls below block.
//
// A seccomp filter passes the calls to a child process. Unlike a preloaded library, that also works for static and Go
// programs. Unlike on a frozen file system, a blocked process can be killed, so an aborted run leaves nothing behind.
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// Further calls wait in the kernel.
#define HELD_MAX 1024
#define POLL_MILLIS 2
#define INTERCEPT(call) \
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_##call, 0, 1), BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF)

// write(2) is left out: it also serves sockets, and on a hung disk it still reaches the page cache.
static struct sock_filter filter[] = {
    BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
    INTERCEPT(fsync), INTERCEPT(fdatasync), INTERCEPT(sync_file_range), INTERCEPT(fallocate), INTERCEPT(ftruncate),
    INTERCEPT(pwrite64), INTERCEPT(renameat2), INTERCEPT(unlinkat), INTERCEPT(mkdirat),
#ifdef SYS_renameat
    INTERCEPT(renameat),
#endif
#ifdef SYS_rename
    INTERCEPT(rename), INTERCEPT(unlink), INTERCEPT(mkdir),
#endif
    BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
};

static int64_t now_millis(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000LL + now.tv_nsec / 1000000;
}

static _Noreturn void supervise(int listener, const volatile int64_t *setting) {
    static struct call { uint64_t id; int64_t since; int is_sync; } held[HELD_MAX];
    for (int count = 0;;) {
        struct pollfd ready = {listener, count < HELD_MAX ? POLLIN : 0, 0};
        struct seccomp_notif next = {0};
        poll(&ready, 1, count ? POLL_MILLIS : -1);
        if ((ready.revents & POLLIN) && !ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &next))
            held[count++] = (struct call){next.id, now_millis(), next.data.nr == SYS_fsync || next.data.nr == SYS_fdatasync};
        int64_t delay = *setting, now = now_millis();
        for (int at = count - 1; at >= 0 && delay >= 0; at--) {
            if (held[at].is_sync && now - held[at].since < delay) continue;
            struct seccomp_notif_resp response = {.id = held[at].id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
            // It fails if a signal has interrupted the call, which then comes again.
            ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
            held[at] = held[--count];
        }
    }
}

int main(int count, char **words) {
    if (count < 3) errx(2, "usage: disk-delay FILE PROGRAM [ARGUMENT...]");
    void *setting = mmap(NULL, sizeof(int64_t), PROT_READ, MAP_SHARED, open(words[1], O_RDONLY | O_CLOEXEC), 0);
    if (setting == MAP_FAILED) err(1, "cannot map %s", words[1]);
    struct sock_fprog program = {sizeof filter / sizeof *filter, filter};
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    int listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &program);
    if (listener < 0) err(1, "cannot install a seccomp filter with notifications");
    pid_t parent = getpid(), child = fork();
    if (child < 0) err(1, "cannot fork");
    if (child == 0) {
        if (prctl(PR_SET_PDEATHSIG, SIGKILL) || getppid() != parent) return 1;
        supervise(listener, setting);
    }
    execvp(words[2], words + 2);
    err(127, "cannot run %s", words[2]);
}
