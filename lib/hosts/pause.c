// The first process of a pod sandbox: it reaps orphans and exits on SIGTERM or SIGINT.
//
// With NO_LIBC (x86-64 and AArch64) it makes system calls directly and needs no static C library.

#include <signal.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#ifdef NO_LIBC
#define ENTRY _start

static long call(long number, long a, long b, long c, long d) {
#ifdef __x86_64__
    register long r10 __asm__("r10") = d;
    __asm__ volatile("syscall" : "+a"(number) : "D"(a), "S"(b), "d"(c), "r"(r10) : "rcx", "r11", "memory");
    return number;
#else
    register long x8 __asm__("x8") = number, x0 __asm__("x0") = a, x1 __asm__("x1") = b,
                  x2 __asm__("x2") = c, x3 __asm__("x3") = d;
    __asm__ volatile("svc 0" : "+r"(x0) : "r"(x8), "r"(x1), "r"(x2), "r"(x3) : "memory");
    return x0;
#endif
}
#else
#include <unistd.h>
#define ENTRY main
#define call syscall
#endif

static const unsigned long long SIGNALS = 1 << (SIGINT - 1) | 1 << (SIGTERM - 1) | 1 << (SIGCHLD - 1);

int ENTRY(void) {
    call(SYS_rt_sigprocmask, SIG_BLOCK, (long)&SIGNALS, 0, sizeof SIGNALS);
    for (;;) {
        long received = call(SYS_rt_sigtimedwait, (long)&SIGNALS, 0, 0, sizeof SIGNALS);
        if (received == SIGINT || received == SIGTERM)
            call(SYS_exit, 0, 0, 0, 0);
        while (call(SYS_wait4, -1, 0, WNOHANG, 0) > 0) {
        }
    }
}
