"""The hash seed of a function in a stack file, which has no seed from a backend."""

import subprocess

import zmq

from funker.images.dockerfiles.runtime_dockerfile import _DEFAULT_HASH_SEED
from funker.protocol.key_files import CLIENT_FILE, make_client_key


def test_the_seed_stays_when_a_key_is_replaced_and_differs_between_installations(tmp_path):
    def seed(key_file):
        (tmp_path / "key").write_bytes(key_file.encode())
        script = _DEFAULT_HASH_SEED.replace(CLIENT_FILE, "key") + "; printenv PYTHONHASHSEED"
        return int(subprocess.check_output(["env", "-i", "sh", "-c", script], cwd=tmp_path))

    router, other_router = (zmq.curve_keypair()[0].decode() for _ in range(2))
    first = seed(make_client_key(router))
    assert seed(make_client_key(router, address="tcp://router:5571")) == first
    assert seed(make_client_key(router).replace("\n", "\r\n")) == first
    assert seed(make_client_key(other_router)) != first
