"""Benchmarks, one program each, compared with another system (the peer) where one exists.

`python -m bench.figures` runs those that the manual quotes, and writes its figures. The others check correctness under
faults and load. `python -m bench` lists and runs them all, `python -m bench.failover --count 50` runs one at a chosen
size, and `python -m bench.soak` runs the full sizes and logs to bench/results/. They share `bench.harness` and the
statistics in `bench.samples`. They observe a mesh only from outside, through the CLI, the API and /proc.
"""
