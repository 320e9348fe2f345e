"""Run the benchmarks that the manual quotes, and write the measurements page and the README's table from their output.

They run one at a time, and each one's report is stored in bench/results/figures/. An interrupted run resumes: a stored
report is kept if it is complete, and is from this machine and this code. Commits that differ only in docs and tests
count as the same code. The pages are written once every benchmark has such a report, whether or not it met a target.
It needs root and the programs of `make soak`.
"""
