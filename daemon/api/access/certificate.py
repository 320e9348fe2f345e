"""The routes with which users and programs check a node's TLS certificates."""

from __future__ import annotations

from daemon.api.operations import Call, Operation
from daemon.documents.certificate import ApiCertificate, CertificateProof
from daemon.web.auth import ANONYMOUS, prove_certificate

PROOFS = "/v1/certificate-proofs/"


async def get_certificate(call: Call) -> ApiCertificate:
    return await call.services.api_tls.describe()


async def get_proof(call: Call) -> CertificateProof:
    services = call.services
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
