"""Kubernetes objects for the tests of undoing."""

from kvshim.inspection.kubernetes.keys import Name, make_key
from kvshim.inspection.kubernetes.values import Decoder, Secrets
from tests.inspection.kubernetes.stored import as_json

CLAIM = Name("persistentvolumeclaims", "shop", "data")
VOLUME = Name("persistentvolumes", "", "pv")


def shop(resource, name="a"):
    return Name(resource, "shop", name)


def crd(resource):
    return Name("customresourcedefinitions", "", resource)


def definition(**spec):
    versions = [{"name": "v1", "served": True, "storage": True}]
    spec = {"versions": versions, "validation": {"openAPIV3Schema": {"type": "object"}}} | spec
    return {"apiVersion": "apiextensions.k8s.io/v1beta1", "spec": spec}


def value(content):
    if isinstance(content, dict):
        content = as_json({"apiVersion": "v1", "kind": "Any", "metadata": {}} | content)
    return Decoder(secrets=Secrets.SHOW).decode(make_key(shop("any")), content)
