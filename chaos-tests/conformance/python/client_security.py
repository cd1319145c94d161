"""The security settings of the login under test, from `CLIENT_SECURITY` in librdkafka's names."""

import json
import os

LIBRDKAFKA: dict[str, str] = json.loads(os.environ.get("CLIENT_SECURITY", "{}"))

_KAFKA_PYTHON_NAMES = {
    "security.protocol": "security_protocol",
    "ssl.ca.location": "ssl_cafile",
    "sasl.mechanism": "sasl_mechanism",
    "sasl.username": "sasl_plain_username",
    "sasl.password": "sasl_plain_password",
}


def for_kafka_python() -> dict[str, str]:
    return {_KAFKA_PYTHON_NAMES[name]: value for name, value in LIBRDKAFKA.items()}
