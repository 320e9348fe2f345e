"""Detection of how to run a project that has no app.yaml. The entry point is `detect.detect`.

It is a pure function of file names and file contents, shared by the command and the API. It reads the project's code
as text and never runs or imports it.
"""
