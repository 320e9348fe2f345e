"""The routes with which users and programs check a node's TLS certificates."""

from __future__ import annotations

from daemon.api.operations import Call, Operation
from daemon.documents.certificate import ApiCertificate, CertificateProof
from daemon.web.auth import ANONYMOUS, prove, prove_certificate
from mesh.errors import RefusedError

PROOFS = "/v1/certificate-proofs/"

CHALLENGE = "freecloud-challenge"
"""With this header, `NAME NONCE`, the proof is that the mesh serves its API at that host name.

A certificate from an authority cannot show that, because an app may get the name later.
"""


async def get_certificate(call: Call) -> ApiCertificate:
    return await call.services.api_tls.describe()


async def get_proof(call: Call) -> CertificateProof:
    services = call.services
    if (challenge := call.headers.get(CHALLENGE)) is not None:
        if not call.auth.origins.serves(challenge.partition(" ")[0]):
            hint = "add it with `freecloud domains add NAME --dashboard`, or to the node's `api.names`"
            raise RefusedError("the mesh does not serve its API at this name", hint=hint, code="host")
        return {"proof": prove(f"freecloud name\n{challenge}", call.path("id"), services.ledger.state.tokens)}
    return {"proof": prove_certificate(services.identity.certificate, call.path("id"), services.ledger.state.tokens)}


OPERATIONS = (
    Operation(
        "GET", "/v1/certificate", "read", "Show the API's certificate for browsers", get_certificate, ApiCertificate
    ),
    Operation(
        "GET",
        PROOFS + "{id}",
        ANONYMOUS,
        "Prove to the holder of an API token that this node's certificate belongs to the token's mesh",
        get_proof,
        CertificateProof,
    ),
)
