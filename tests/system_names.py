"""The names of Python's system modules that Funker uses, by the systems that have them."""

from __future__ import annotations

#: Linux and macOS have these in every Python from 3.11 on.
PORTABLE = {
    "fcntl": "LOCK_EX LOCK_NB LOCK_SH LOCK_UN fcntl flock ioctl",
    "os": """
        O_CLOEXEC O_CREAT O_DIRECTORY O_EXCL O_NOFOLLOW O_RDONLY O_RDWR O_WRONLY POSIX_SPAWN_DUP2
        chown link makedirs mknod symlink
        SEEK_CUR SEEK_END SEEK_SET WEXITSTATUS WIFSIGNALED WNOHANG WTERMSIG X_OK _exit access chdir
        chmod close cpu_count defpath devnull dup dup2 environ execv execvp fchmod fdopen fork
        fpathconf fsdecode fsencode fspath fstat fsync getcwd getegid getenv geteuid getpgid getpid
        getpgrp getppid getsid tcgetpgrp
        getuid isatty kill killpg listdir lseek lstat mkdir nice open path pathsep pipe posix_spawn
        pread read readlink register_at_fork rename rmdir scandir set_blocking set_inheritable
        setpgid setsid stat stat_result statvfs strerror sysconf truncate uname unlink urandom utime
        wait4 waitpid waitstatus_to_exitcode walk write get_terminal_size terminal_size
        O_NONBLOCK ST_RDONLY W_OK chroot curdir execvp openpty PathLike
    """,
    "select": "select",
    "signal": """
        NSIG SIGCHLD SIGHUP SIGINT SIGKILL SIGPIPE SIGSTOP SIGTERM SIGURG SIGXFSZ SIG_BLOCK SIG_DFL
        SIG_IGN SIG_UNBLOCK Signals default_int_handler getsignal pause pthread_sigmask
        set_wakeup_fd signal SIGCONT SIGQUIT SIGWINCH ITIMER_REAL SIGALRM alarm setitimer
    """,
    "socket": """
        AF_INET AF_INET6 AF_UNIX CMSG_LEN IPPROTO_ICMP IPPROTO_TCP MSG_DONTWAIT MSG_PEEK SCM_RIGHTS
        SHUT_RDWR SHUT_WR SOCK_DGRAM SOCK_SEQPACKET SOCK_STREAM SOL_SOCKET SO_ACCEPTCONN
        SO_DONTROUTE SO_ERROR SO_KEEPALIVE SO_LINGER TCP_NODELAY create_connection create_server
        gaierror getaddrinfo gethostbyname gethostbyname_ex gethostname if_nameindex inet_aton
        inet_ntoa inet_ntop recv_fds send_fds socket socketpair
    """,
}
#: Every build for Linux has these, because glibc 2.17 does. Builds for macOS may lack them.
ON_LINUX = {
    "fcntl": "F_SETPIPE_SZ",
    "os": "CLD_EXITED O_NOATIME O_PATH P_PID SEEK_DATA WEXITED WNOWAIT getxattr listxattr "
    "fdatasync removexattr setxattr sched_getaffinity waitid",
    "select": "EPOLLHUP EPOLLIN EPOLLOUT POLLIN POLLOUT POLLRDHUP epoll poll",
    "socket": "TCP_KEEPIDLE",
}
#: Builds for Linux may lack these, as conda-forge's do.
IN_SOME_BUILDS = {"os": "memfd_create pidfd_open", "signal": "pidfd_send_signal"}


def names(*tables: dict[str, str]) -> set[str]:
    """Return the names of these tables, like `os.fork`."""
    return {
        f"{module}.{name}"
        for table in tables
        for module, text in table.items()
        for name in text.split()
    }
