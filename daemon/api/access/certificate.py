"""`GET /v1/certificate`: the certificate that browsers get, so that users can check its fingerprint."""

from __future__ import annotations

from daemon.api.operations import Call, Operation
from daemon.documents.certificate import ApiCertificate


async def get_certificate(call: Call) -> ApiCertificate:
    return await call.services.api_tls.describe()


OPERATIONS = (
    Operation(
        "GET", "/v1/certificate", "read", "Show the API's certificate for browsers", get_certificate, ApiCertificate
    ),
)
