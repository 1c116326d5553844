"""`funker up --tls-cert` accepts only a certificate that can be served."""

from __future__ import annotations

import subprocess

import pytest

from funker.cli.certificate import read_certificate
from funker.cli.exit_codes import UsageError
from tests.certificates import make_certificate


@pytest.fixture
def files(tmp_path):
    return make_certificate(tmp_path, "*.example.com")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_files_as_people_save_them_give_the_same_certificate(files, tmp_path, encoding):
    cert, key = files
    expected = read_certificate(str(cert), str(key))
    assert expected.names == ["*.example.com"]
    both = tmp_path / "both.pem"
    text = f"Bag Attributes\n{key.read_text()}\n\n{cert.read_text()}"
    both.write_text(text, encoding=encoding, newline="\r\n")
    assert read_certificate(str(both), "") == expected


def test_the_error_names_the_cause(files, tmp_path):
    cert, key = files
    _, other_key = make_certificate(tmp_path / "other", "example.org")
    encrypted, expired = tmp_path / "encrypted.pem", tmp_path / "expired.pem"
    for command in (
        ["pkey", "-in", key, "-aes128", "-passout", "pass:secret", "-out", encrypted],
        ["x509", "-in", cert, "-signkey", key, "-days", "0", "-out", expired],
    ):
        subprocess.run(["openssl", *command], check=True, capture_output=True)
    for cert_path, key_path, cause in [
        (cert, other_key, "can't be used with this key"),
        (cert, encrypted, "no unencrypted private key"),
        (cert, "", "no unencrypted private key"),
        (key, cert, "has no certificate"),
        (expired, key, "has expired"),
        (tmp_path / "missing.pem", key, "missing.pem"),
    ]:
        with pytest.raises(UsageError, match=cause):
            read_certificate(str(cert_path), str(key_path))
