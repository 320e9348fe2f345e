"""Entry point that a running daemon of an earlier release starts after its package was upgraded."""

from daemon.files.cdn.child import main

if __name__ == "__main__":
    main()
