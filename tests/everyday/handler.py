"""Common handler workloads: processes, locks, shared memory, files and servers.

`handle(act, **values)` runs one of them. None leaves state behind or is harmful.
"""

import multiprocessing
import os
import resource
import socket
import sqlite3
import subprocess
import sys
import threading
import urllib.request
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import shared_memory

SHARED_MEMORY = "/dev/shm"


def handle(act, **values):
    return globals()[act](**values)


def square(number):
    return number * number


def pool(start):
    with multiprocessing.get_context(start).Pool(2) as workers:
        return workers.map(square, range(5))


def executor(start):
    with ProcessPoolExecutor(2, mp_context=multiprocessing.get_context(start)) as workers:
        return list(workers.map(square, range(5)))


def put_square(lock, queue, number):
    with lock:
        queue.put(square(number))


def queue(start):
    """Run processes that share a lock, and return their results through a queue."""
    context = multiprocessing.get_context(start)
    lock, results = context.Lock(), context.Queue()
    processes = [context.Process(target=put_square, args=(lock, results, n)) for n in range(5)]
    for process in processes:
        process.start()
    found = sorted(results.get() for _ in processes)
    for process in processes:
        process.join()
    return found


def manager():
    with multiprocessing.Manager() as shared:
        return dict(shared.dict(a=1))


def share(text):
    """Pass the text to another process through named shared memory."""
    data = text.encode()
    memory = shared_memory.SharedMemory(create=True, size=len(data))
    memory.buf[:] = data
    code = "import sys, mmap; print(open(sys.argv[1]).read())"
    path = os.path.join(SHARED_MEMORY, memory.name)
    read = subprocess.run([sys.executable, "-c", code, path], capture_output=True, check=True)
    memory.close()
    memory.unlink()
    return read.stdout.decode().strip()


def parallel(backend):
    import joblib
    import numpy

    # Too large for joblib's pipe, so it goes through a memory-mapped file.
    ones = numpy.ones(500_000)
    tasks = (joblib.delayed(numpy.sum)(ones * factor) for factor in range(4))
    return [float(total) for total in joblib.Parallel(n_jobs=2, backend=backend)(tasks)]


def algebra():
    import numpy

    matrix = numpy.random.default_rng(1).random((300, 300))
    return bool(numpy.allclose(matrix @ numpy.linalg.inv(matrix), numpy.eye(300)))


def book(path, journal, amounts):
    """Insert each amount into SQLite in its own transaction. Returns the number of rows."""
    with sqlite3.connect(path, timeout=60, isolation_level="IMMEDIATE") as ledger:
        ledger.execute(f"pragma journal_mode = {journal}")
        ledger.execute("create table if not exists ledger (amount)")
        for amount in amounts:
            ledger.execute("insert into ledger values (?)", [amount])
            ledger.commit()
        return ledger.execute("select count(*) from ledger").fetchone()[0]


def append(path, line):
    with open(path, "a") as file:
        file.write(line)
        return file.tell()


SERVER = """
import http.server, os
server = http.server.HTTPServer(("127.0.0.1", 0), http.server.SimpleHTTPRequestHandler)
print(server.server_port, flush=True)
server.serve_forever()
"""


def ask_server():
    """Start a server and leave it running. Returns its port and its response."""
    server = subprocess.Popen([sys.executable, "-c", SERVER], stdout=subprocess.PIPE, text=True)
    port = int(server.stdout.readline())
    with open("page", "w") as page:
        page.write("hello")
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/page") as response:
        return [port, response.read().decode()]


def is_served(port):
    with socket.socket() as sock:
        return sock.connect_ex(("127.0.0.1", port)) == 0


def ask_socket():
    """Exchange a message with a forked child over a Unix socket."""
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("server")
        listener.listen()
        if os.fork() == 0:
            there, _ = listener.accept()
            there.sendall(there.recv(100).upper())
            threading.Event().wait()
    with socket.socket(socket.AF_UNIX) as sock:
        sock.connect("server")
        sock.sendall(b"hello")
        return sock.recv(100).decode()


def hold(name, gate):
    """Create named shared memory, wait for the FIFO `gate`, and return whether it still exists."""
    shared_memory.SharedMemory(name, create=True, size=10).close()
    with open(gate) as opened:
        opened.read()
    return os.path.exists(os.path.join(SHARED_MEMORY, name))


def names():
    return sorted(os.listdir(SHARED_MEMORY))


def own_threads():
    """Set the affinity and priority of a thread and a child by their IDs. Returns the settings."""
    cpu = min(os.sched_getaffinity(0))
    seen = []

    def work():
        thread = threading.get_native_id()
        os.sched_setscheduler(thread, os.SCHED_BATCH, os.sched_param(0))
        os.sched_setaffinity(thread, [cpu])
        os.setpriority(os.PRIO_PROCESS, thread, 3)
        seen.append([len(os.sched_getaffinity(0)), os.sched_getscheduler(0) == os.SCHED_BATCH])

    thread = threading.Thread(target=work)
    thread.start()
    thread.join()
    child = subprocess.Popen(["sleep", "60"])
    os.sched_setaffinity(child.pid, [cpu])
    resource.prlimit(child.pid, resource.RLIMIT_NOFILE, (64, 64))
    seen.append([len(os.sched_getaffinity(child.pid)), os.getpriority(os.PRIO_PROCESS, child.pid)])
    return seen
