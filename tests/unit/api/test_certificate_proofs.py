"""The proof with which a client trusts a node that its token does not pin."""

import hashlib
import hmac

from consensus.ledger.records import ApiToken
from daemon.web.auth import make_token, prove_certificate


def test_the_holder_of_a_token_can_compute_the_proof_of_another_nodes_certificate():
    text, token_id, secret_hash = make_token(b"first node")
    tokens = {token_id: ApiToken(token_id, "ci", secret_hash, ("read",), 0, 1)}
    key = hashlib.blake2b(text.split("_")[2].encode(), digest_size=32, person=b"freecloud-token").digest()
    message = f"freecloud certificate\n{hashlib.sha256(b'second node').hexdigest()}".encode()
    expected = hmac.digest(key, message, "sha256").hex()
    assert prove_certificate(b"second node", token_id, tokens) == expected
    assert prove_certificate(b"an impostor", token_id, tokens) != expected


def test_an_unknown_id_or_a_sign_in_gets_a_stable_proof_that_nobody_can_compute():
    tokens = {"browser-1": ApiToken("browser-1", "page", bytes(32), ("read",), 0, 1)}
    proofs = [prove_certificate(b"node", token_id, tokens) for token_id in ("a", "a", "b", "browser-1")]
    assert proofs[0] == proofs[1] and len(set(proofs)) == 3 and {len(proof) for proof in proofs} == {64}
    assert proofs[3] == prove_certificate(b"node", "browser-1", {})
