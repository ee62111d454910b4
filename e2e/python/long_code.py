"""What this machine takes for code that it runs once and then not for a while, beside the same code in batches. No server is involved.

    python3 e2e/python/long_code.py [PAIRS]

A busy node takes many calls through one stage before the next. Under moderate load each call goes through all stages alone. Here a stage is
some kilobytes of instructions that touch no data and always take the same way; both orders execute the same ones. Needs a C compiler.
"""

import random
import subprocess
import sys
import tempfile
from functools import partial

from turns import take_turns, tell

STAGES = (8, 32, 128)
STEPS_OF_STAGE = 256
BATCH = 32
# Of each run, all stages together.
RUNS_OF_STAGES = 400_000
# The empty statements keep the compiler from joining steps, or from doing without the branch.
WORK = 'x = x * 5 + 0x12345; asm volatile("" : "+r"(x));'
MAIN = """
int main(int count, char **words) {
    int used = atoi(words[1]), batch = atoi(words[2]), runs = atoi(words[3]);
    unsigned long x = 0;
    for (int round = 0; round < runs / used / batch; round++)
        for (int stage = 0; stage < used; stage++)
            for (int call = 0; call < batch; call++) x = stages[stage](x, 0x55555555);
    printf("%f %ld", (double)clock() / CLOCKS_PER_SEC, labs((char *)stages[used] - (char *)stages[0]));
}
"""


def program(has_branches: bool) -> str:
    bits = random.Random(1)
    step = lambda: f'asm volatile("" : "+r"(way)); if (way & {1 << bits.randrange(30)}) {{ {WORK} }} {WORK}' if has_branches else WORK * 3
    # One more, to tell where the last one ends.
    names = [f"stage{number}" for number in range(max(STAGES) + 1)]
    stages = (f"unsigned long {name}(unsigned long x, unsigned way) {{ {' '.join(step() for _ in range(STEPS_OF_STAGE))} return x; }}" for name in names)
    table = f"unsigned long (*volatile stages[])(unsigned long, unsigned) = {{ {', '.join(names)} }};"
    return "\n".join(["#include <stdio.h>", "#include <stdlib.h>", "#include <time.h>", *stages, table, MAIN])


def run(binary: str, stages: int, batch: int) -> dict:
    seconds, size = subprocess.check_output([binary, *map(str, (stages, batch, RUNS_OF_STAGES))]).split()
    runs = RUNS_OF_STAGES - RUNS_OF_STAGES % (stages * batch)
    return {"CPU µs for a stage": float(seconds) / runs * 1e6, "KB": int(size) / 1e3}


def main() -> None:
    if not all(word.isdigit() for word in sys.argv[1:]):
        sys.exit(__doc__)
    pairs = int(sys.argv[1]) if sys.argv[1:] else 5
    with tempfile.TemporaryDirectory(prefix="perpetuo-code-") as folder:
        for kind, has_branches in (("with branches", True), ("without", False)):
            binary = f"{folder}/stages"
            subprocess.run(["cc", "-O1", "-x", "c", "-", "-o", binary], input=program(has_branches), text=True, check=True)
            for stages in STAGES:
                runs = take_turns(pairs, partial(run, binary, stages, 1), partial(run, binary, stages, BATCH))
                tell(runs, f"{runs[0][0]['KB']:.0f} KB {kind}", "in batches", {"CPU µs for a stage": lambda report: report["CPU µs for a stage"]})


main()
