"""Debian's nginx, tinyproxy and coturn, each run in a test's own network namespace."""

from __future__ import annotations

import datetime
import ipaddress
import signal
import subprocess
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from tests.e2e.certificates import with_strict_extensions
from tests.e2e.cluster import WAIT_S, wait_until
from tests.e2e.namespaces import Namespace

PROXY_PORT = 8888
STUN_PORT = 3478

NGINX = """
daemon off;
user root;
pid {folder}/nginx.pid;
events {{ }}
http {{
  access_log {folder}/access.log;
  client_body_temp_path {folder}/body;
  proxy_temp_path {folder}/proxy;
  fastcgi_temp_path {folder}/fastcgi;
  uwsgi_temp_path {folder}/uwsgi;
  scgi_temp_path {folder}/scgi;
  client_max_body_size 0;
  map $http_upgrade $connection_upgrade {{ default upgrade; '' close; }}
  server {{
    listen {listen} ssl;
    ssl_certificate {folder}/server.pem;
    ssl_certificate_key {folder}/server.pem;
    location / {{ {location} }}
  }}
}}
"""

PROXY_PASS = """
      proxy_pass http://{upstream};
      proxy_http_version 1.1;
      proxy_set_header Host $http_host;
      proxy_set_header Upgrade $http_upgrade;
      proxy_set_header Connection $connection_upgrade;
      proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
      proxy_set_header X-Forwarded-Proto $scheme;
"""


class Authority:
    """A certificate authority that exists for one test. `path` is its certificate, for SSL_CERT_FILE."""

    def __init__(self, folder: Path) -> None:
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "Test authority")])
        certificate = self._sign(self._name, self._key, x509.BasicConstraints(ca=True, path_length=0))
        self.path = folder / "authority.pem"
        self.path.write_bytes(certificate)

    @property
    def as_system_ca(self) -> tuple[str, ...]:
        """Return the words that run a command for which this is a public CA. Apps do not get SSL_CERT_FILE."""
        script = 'mount --bind "$0" /etc/ssl/certs/ca-certificates.crt && exec "$@"'
        return ("unshare", "--mount", "sh", "-c", script, str(self.path))

    def issue(self, address: str) -> bytes:
        """Return a certificate for an IP address, followed by its private key."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, address)])
        names = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address(address))])
        encoding, plain = serialization.Encoding.PEM, serialization.NoEncryption()
        return self._sign(name, key, names) + key.private_bytes(encoding, serialization.PrivateFormat.PKCS8, plain)

    def _sign(self, name: x509.Name, key: ec.EllipticCurvePrivateKey, extension: x509.ExtensionType) -> bytes:
        now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
        builder = x509.CertificateBuilder(
            self._name, name, key.public_key(), x509.random_serial_number(), now - day, now + day
        )
        builder = with_strict_extensions(builder, key, self._key, is_authority=key is self._key)
        certificate = builder.add_extension(extension, critical=True).sign(self._key, hashes.SHA256())
        return certificate.public_bytes(serialization.Encoding.PEM)


class Server:
    """A program that listens on one port of a namespace, or of this process's. Its output goes to `log`."""

    def __init__(self, namespace: Namespace | None, folder: Path, port: int, command: list[str]) -> None:
        self.log = folder / "output.log"
        self._prefix = ["nsenter", f"--net={namespace.path}"] if namespace else []
        self._port = port
        self._command = command
        self._process: subprocess.Popen[bytes] | None = None
        self.start()

    def start(self) -> None:
        with self.log.open("ab") as log:
            command = [*self._prefix, *self._command]
            self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_until(f"{self._command[0]} listens", self._listens, poll_s=0.02)

    def stop(self) -> None:
        """End the program, which closes its connections."""
        if self._process is not None:
            self._process.terminate()
            self._process.wait(WAIT_S)
            self._process = None

    def reload(self) -> None:
        assert self._process is not None
        self._process.send_signal(signal.SIGHUP)

    def _listens(self) -> bool:
        if self._process is None or self._process.poll() is not None:
            raise RuntimeError(f"{self._command[0]} exited: {self.log.read_text()}")
        return bool(subprocess.check_output([*self._prefix, "ss", "-Hltun", f"sport = :{self._port}"]))


class Edge(Server):
    """nginx, which terminates TLS and passes requests to `upstream`. `location` replaces that block's directives."""

    def __init__(
        self,
        namespace: Namespace | None,
        folder: Path,
        pem: bytes,
        listen: tuple[str, int],
        upstream: str,
        location: str = "",
    ) -> None:
        address, port = listen
        self.url = f"https://{address}" if port == 443 else f"https://{address}:{port}"
        self.access_log = folder / "access.log"
        (folder / "server.pem").write_bytes(pem)
        location = location or PROXY_PASS.format(upstream=upstream)
        (folder / "nginx.conf").write_text(NGINX.format(folder=folder, listen=f"{address}:{port}", location=location))
        super().__init__(namespace, folder, port, ["nginx", "-e", "stderr", "-c", str(folder / "nginx.conf")])


class Proxy(Server):
    """tinyproxy, which allows CONNECT to port 443 only. `login` is a user name and password that it requires."""

    def __init__(self, namespace: Namespace, folder: Path, address: str, login: tuple[str, str] | None = None) -> None:
        self.url = f"http://{':'.join(login) + '@' if login else ''}{address}:{PROXY_PORT}"
        lines = [f"Listen {address}", f"Port {PROXY_PORT}", "ConnectPort 443", "Timeout 600", "MaxClients 100"]
        lines += [f"BasicAuth {' '.join(login)}"] if login else []
        (folder / "tinyproxy.conf").write_text("\n".join(lines) + "\n")
        super().__init__(namespace, folder, PROXY_PORT, ["tinyproxy", "-d", "-c", str(folder / "tinyproxy.conf")])


def stun_server(namespace: Namespace, folder: Path, address: str) -> Server:
    flags = ["-n", "--stun-only", "--no-cli", "--no-tls", "--no-dtls", "--no-tcp", "--no-auth", "--log-file", "stdout"]
    files = ["--pidfile", str(folder / "pid"), "--db", str(folder / "db")]
    return Server(namespace, folder, STUN_PORT, ["turnserver", *flags, *files, "-L", address, "-p", str(STUN_PORT)])
