name: jupyterlab
# Packages that you install belong to this version of Python.
packages: [jupyterlab==4.6.4, python=3.13, pip]
# conda-forge's JupyterLab only supplies the dependencies. The server runs this newer one from PyPI.
# A bare `pip` would give the app a virtual environment, which hides those dependencies and the packages that you install.
build: $CONDA_PREFIX/bin/pip install --no-deps --target lab jupyterlab==4.6.7
command: exec sh start.sh
generated_secrets: [ADMIN_PASSWORD]
volumes:
  data: {path: data, size: 5Gi}
# The limits include the notebooks' kernels and pip's temporary files.
resources: {memory: 2Gi, memory_reserved: auto, disk: 2Gi}
health: {path: /api, timeout: 5s}
rollout: {deadline: 3m}  # it loads many modules, which is slow on a busy machine
