/* Runs a program on an emulated disk:   disk STATE_FILE PROGRAM [argument]…
 *
 * A seccomp filter hands the program's syncs to a child process, which answers each one when the
 * emulated disk would have finished it. Unlike LD_PRELOAD, that works on static programs.
 * Nothing is really synced, so the figures do not depend on the real disk. Needs Linux 5.14. */
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum { PENDING_MAX = 4096, DSYNC_FDS = 16, SECOND_NS = 1000000000 };
/* An idle disk saves up this much of its budget. */
enum { BURST_NS = SECOND_NS / 100 };

/* STATE_FILE, which disk.py reads and changes while the program runs. */
static volatile struct { int64_t sync_ns, interval_ns, segment_extra_ns, syncs; } *state;

static struct { struct seccomp_notif_resp response; int64_t due; } pending[PENDING_MAX];
static int pending_count;
static int listener;
/* A filter cannot see a file's flags, so files opened with O_DSYNC get descriptors from here up. */
static unsigned first_dsync_fd;

static int64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * SECOND_NS + time.tv_nsec;
}

#define LOAD(field) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field))
#define SKIP_UNLESS(test, value, count) BPF_JUMP(BPF_JMP | (test) | BPF_K, value, 0, count)
#define NOTIFY BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF)
#define ON(call) LOAD(nr), SKIP_UNLESS(BPF_JEQ, call, 1), NOTIFY
#define ON_IF(call, argument, test, value) \
    LOAD(nr), SKIP_UNLESS(BPF_JEQ, call, 3), \
    LOAD(args[argument]), SKIP_UNLESS(test, value, 1), NOTIFY

static void install_filter(void) {
    struct sock_filter rules[] = {
        ON(SYS_fsync),
        ON(SYS_fdatasync),
#ifdef SYS_open
        ON_IF(SYS_open, 1, BPF_JSET, O_DSYNC),
#endif
        ON_IF(SYS_openat, 2, BPF_JSET, O_DSYNC),
        ON_IF(SYS_write, 0, BPF_JGE, first_dsync_fd),
        ON_IF(SYS_writev, 0, BPF_JGE, first_dsync_fd),
        ON_IF(SYS_pwrite64, 0, BPF_JGE, first_dsync_fd),
        ON_IF(SYS_pwritev, 0, BPF_JGE, first_dsync_fd),
        ON_IF(SYS_pwritev2, 0, BPF_JGE, first_dsync_fd),
        /* This flag cannot be removed, so such a write waits for the real disk as well. */
        ON_IF(SYS_pwritev2, 5, BPF_JSET, RWF_DSYNC | RWF_SYNC),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER,
                       &filter);
    if (listener < 0) err(1, "seccomp");
}

/* Whether the caller has this descriptor open on a path that matches the pattern. */
static int is_open_on(const struct seccomp_notif *call, unsigned fd, const char *pattern) {
    char link[64], path[PATH_MAX] = "";
    snprintf(link, sizeof link, "/proc/%u/fd/%u", call->pid, fd);
    return readlink(link, path, sizeof path - 1) > 0 && !fnmatch(pattern, path, 0);
}

/* Opens a file for the caller, without O_DSYNC. The arguments are path, flags and mode. */
static void open_dsync(const struct seccomp_notif *call, const __u64 *arguments) {
    char path[PATH_MAX] = "";
    struct iovec ours = {path, sizeof path - 1}, theirs = {(void *)arguments[0], sizeof path - 1};
    if (process_vm_readv(call->pid, &ours, 1, &theirs, 1, 0) < 0) err(1, "reading a path");
    if (path[0] != '/') errx(1, "%s: O_DSYNC needs an absolute path", path);
    int fd = open(path, arguments[1] & ~O_SYNC, (mode_t)arguments[2]);
    if (fd < 0) {
        struct seccomp_notif_resp response = {.id = call->id, .error = -errno};
        ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
        return;
    }
    struct seccomp_notif_addfd added = {
        .id = call->id, .flags = SECCOMP_ADDFD_FLAG_SETFD | SECCOMP_ADDFD_FLAG_SEND,
        .srcfd = fd, .newfd = first_dsync_fd, .newfd_flags = arguments[1] & O_CLOEXEC};
    while (is_open_on(call, added.newfd, "*")) added.newfd++;
    if (ioctl(listener, SECCOMP_IOCTL_NOTIF_ADDFD, &added) < 0 && errno != ENOENT)
        err(1, "passing on %s", path);
    close(fd);
}

/* A sync starts when the budget allows, however many others are still running. */
static void start_sync(const struct seccomp_notif *call) {
    static int64_t slot;
    if (pending_count == PENDING_MAX) errx(1, "more than %d syncs at once", PENDING_MAX);
    int is_write = call->data.nr != SYS_fsync && call->data.nr != SYS_fdatasync;
    int64_t at = now();
    slot = MAX(slot, at - BURST_NS) + state->interval_ns;
    pending[pending_count].due = MAX(at, slot) + state->sync_ns;
    if (state->segment_extra_ns && is_open_on(call, call->data.args[0], "*.log"))
        pending[pending_count].due += state->segment_extra_ns;
    pending[pending_count++].response = (struct seccomp_notif_resp){
        .id = call->id, .flags = is_write ? SECCOMP_USER_NOTIF_FLAG_CONTINUE : 0};
    state->syncs++;
}

/* Answers the syncs that are due. Returns how long to wait for the next. */
static int64_t finish_syncs(void) {
    int64_t at = now(), next = at + SECOND_NS;
    int kept = 0;
    for (int i = 0; i < pending_count; i++) {
        if (pending[i].due <= at) {
            ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &pending[i].response);
        } else {
            next = MIN(next, pending[i].due);
            pending[kept++] = pending[i];
        }
    }
    pending_count = kept;
    at = now();
    return MAX(next - at, 0);
}

static void receive(void) {
    struct seccomp_notif call = {0};
    /* This and a response fail if a signal has interrupted the caller, which then calls again. */
    if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call)) return;
    switch (call.data.nr) {
#ifdef SYS_open
    case SYS_open: open_dsync(&call, call.data.args); break;
#endif
    case SYS_openat: open_dsync(&call, call.data.args + 1); break;
    default: start_sync(&call);
    }
}

static void serve(pid_t program) {
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() != program) _exit(0);
    prctl(PR_SET_TIMERSLACK, 1);
    /* A real disk does not wait for a core. Without the privilege, busy cores lengthen syncs. */
    setpriority(PRIO_PROCESS, 0, -20);
    for (;;) {
        int64_t left = finish_syncs();
        struct timespec timeout = {left / SECOND_NS, left % SECOND_NS};
        struct pollfd calls = {.fd = listener, .events = POLLIN};
        if (ppoll(&calls, 1, &timeout, nullptr) > 0) receive();
    }
}

int main(int argc, char **argv) {
    if (argc < 3) errx(2, "usage: disk STATE_FILE PROGRAM [argument]…");
    int fd = open(argv[1], O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0 || ftruncate(fd, sizeof *state)) err(1, "%s", argv[1]);
    state = mmap(nullptr, sizeof *state, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (state == MAP_FAILED) err(1, "%s", argv[1]);

    struct rlimit files;
    getrlimit(RLIMIT_NOFILE, &files);
    files.rlim_cur = files.rlim_max = MIN(files.rlim_max, 1 << 20);
    if (setrlimit(RLIMIT_NOFILE, &files)) err(1, "setrlimit");
    first_dsync_fd = files.rlim_max - DSYNC_FDS;

    install_filter();
    /* The program keeps this process id, which is already in its pid file. */
    pid_t program = getpid(), child = fork();
    if (child < 0) err(1, "fork");
    if (!child) serve(program);
    /* Yama would not let a child read its parent's memory. */
    prctl(PR_SET_PTRACER, child);
    execv(argv[2], argv + 2);
    err(1, "%s", argv[2]);
}
