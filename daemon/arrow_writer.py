"""Entry point that a running daemon of the previous release starts after its package was upgraded."""

from daemon.sql.arrow_writer import main

if __name__ == "__main__":
    main()
