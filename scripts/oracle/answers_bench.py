"""How fast Skein answers beside llama.cpp's server, with weights of the same type, taking turns in one run.

    scripts/oracle/answers_bench.py bin/skein model.gguf [--weights q8] [--paths auto,avx2] [--threads 1] [--rounds 3]

It needs Python with the package xllamacpp, which holds llama.cpp's server, built for AVX2. The model is a file of type Q4_1, which
Skein converts for the other types. Both sides get the same requests and write as many tokens. At temperature 1 Skein samples
from all tokens, and llama.cpp, by its default, from the likeliest 40. Speeds are tokens per second of processor time, which other work on the machine changes least; --wall
takes the clock's time instead, for a machine that does nothing else. For one answer, for sixteen at once and for a prompt of
1,000 tokens there is a line for each of Skein's paths:

    bench answers <weights> <path> <what> ours=<tokens/s> theirs=<tokens/s> ratio=<of the medians> rounds=<ratio of each round>
"""
import argparse
import concurrent.futures
import contextlib
import json
import os
import random
import socket
import statistics
import subprocess
import sys
import time
import urllib.request

AT_ONCE, CONTEXT, PROMPT, ANSWER = 16, 1088, 1000, 64
TYPES = {"bf16": "bf16", "q8": "q8_0", "q4": None}
WORKLOADS = {"one-t0": (1, 0), "one-t1": (1, 1), "sixteen-t0": (AT_ONCE, 0), "sixteen-t1": (AT_ONCE, 1), "prompt": (1, 0)}  # requests, temperature


class Server:
    """A process that serves /v1/completions on a free port of this machine."""

    def __init__(self, command, **env):
        with socket.create_server(("127.0.0.1", 0)) as s:
            port = s.getsockname()[1]
        self.url = f"http://127.0.0.1:{port}"
        self.process = subprocess.Popen([x.replace("PORT", str(port)) for x in command], stdout=sys.stderr, env=os.environ | env)

    def wait(self):
        while self.process.poll() is None:
            with contextlib.suppress(OSError), urllib.request.urlopen(self.url + "/health"):
                return
            time.sleep(0.1)
        sys.exit(f"{self.process.args[0]} has ended with {self.process.returncode}")

    def spent(self):
        return time.clock_gettime((~self.process.pid << 3) | 2)  # Linux's clock of a process's processor time

    def ask(self, prompt, tokens, temperature):
        body = {"model": "bench", "prompt": prompt, "max_tokens": tokens, "temperature": temperature, "ignore_eos": True, "cache_prompt": False}
        request = urllib.request.Request(self.url + "/v1/completions", json.dumps(body).encode(), {"Content-Type": "application/json"})
        with urllib.request.urlopen(request) as answer:
            usage = json.load(answer)["usage"]
        assert (usage["prompt_tokens"], usage["completion_tokens"]) == (len(prompt), tokens), usage

    def close(self):
        self.process.terminate()
        self.process.wait()


def ours(a, path):
    weights = [] if a.weights == "bf16" else ["--weights", a.weights]
    return Server([a.skein, "serve", "bench=" + a.model, "--listen", "127.0.0.1:PORT", "--context", str(CONTEXT), "--threads", str(a.threads),
                   "--precision", "bf16", "--prompt-cache", "0", "--quiet", *weights], SKEIN_CPU_PATH=path)  # fmt: skip


def theirs(a):
    model = a.model
    if TYPES[a.weights]:
        model = os.path.join(sys.prefix, f"{a.weights}-{os.path.basename(a.model)}")
        if not os.path.exists(model):
            subprocess.run([a.skein, "export", os.path.abspath(a.model), model, "--dtype", TYPES[a.weights]], stdout=sys.stderr, check=True)
    return Server([sys.executable, __file__, a.skein, model, "--threads", str(a.threads), "--llama-port", "PORT"])


def serve_llama(a):
    import xllamacpp

    p = xllamacpp.CommonParams()
    p.model.path, p.hostnames, p.port, p.n_parallel, p.n_ctx, p.cache_ram_mib = a.model, ["127.0.0.1"], a.llama_port, AT_ONCE, AT_ONCE * CONTEXT, 0
    p.cpuparams.n_threads = p.cpuparams_batch.n_threads = a.threads
    print(xllamacpp.BUILD_INFO, xllamacpp.get_system_info(), flush=True)
    server = xllamacpp.Server(p)
    while server:
        time.sleep(3600)


def speed(server, wall, what, seed):
    """Tokens a second in one round."""
    (requests, temperature), draw = WORKLOADS[what], random.Random(seed)
    length, tokens = (PROMPT, 1) if what == "prompt" else (8, ANSWER)
    prompts = [[draw.randrange(1000, 9000) for _ in range(length)] for _ in range(requests)]
    clock = time.monotonic if wall else server.spent
    with concurrent.futures.ThreadPoolExecutor(requests) as pool:
        begin = clock()
        list(pool.map(lambda prompt: server.ask(prompt, tokens, temperature), prompts))
        return requests * max(length, tokens) / (clock() - begin)


def main():
    p = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    p.add_argument("skein")
    p.add_argument("model")
    p.add_argument("--llama-port", type=int, help=argparse.SUPPRESS)
    p.add_argument("--weights", default="q8", choices=TYPES)
    p.add_argument("--paths", default="auto", help="values of SKEIN_CPU_PATH, with commas")
    p.add_argument("--only", default="", help="the workloads whose names have this in them")
    p.add_argument("--threads", type=int, default=1)
    p.add_argument("--rounds", type=int, default=3)
    p.add_argument("--wall", action="store_true")
    a = p.parse_args()
    if a.llama_port:
        serve_llama(a)
    paths = a.paths.split(",")
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(contextlib.closing(ours(a, path))) for path in paths] + [stack.enter_context(contextlib.closing(theirs(a)))]
        for server in servers:
            server.wait()
            server.ask(list(range(1000, 1064)), 4, 1)  # to warm up
        for what in (w for w in WORKLOADS if a.only in w):
            *mine, other = zip(*([speed(server, a.wall, what, n) for server in servers] for n in range(a.rounds)))
            for path, own in zip(paths, mine):
                m, o = statistics.median(own), statistics.median(other)
                print(f"bench answers {a.weights} {path} {what} ours={m:.1f} theirs={o:.1f} ratio={m / o:.2f}",
                      "rounds=" + ",".join(f"{x / y:.2f}" for x, y in zip(own, other)), flush=True)  # fmt: skip


if __name__ == "__main__":
    main()
