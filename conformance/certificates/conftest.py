import shutil

import pytest

from conformance.certificates import cases
from conformance.certificates.issuing import Workshop


@pytest.fixture(scope="session")
def setups(tmp_path_factory):
    """Each `TrustSetup` by its name."""
    if shutil.which("openssl") is None:
        pytest.skip("needs openssl")
    shop = Workshop(tmp_path_factory.mktemp("certificates"))
    makers = (cases.plain, cases.der_list, cases.pem_lists, cases.allowed_names)
    return {make.__name__: make(shop) for make in makers}
