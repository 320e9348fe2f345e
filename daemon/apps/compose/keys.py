"""The treatment of every key of the Compose Specification: read, ignored or refused."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from daemon.apps.compose.nodes import Node, check_keys
from daemon.apps.compose.problems import Ignored, Report
from mesh.dataclass import dataclass
from scheduler.manifest import container_spec

EXTENSION = "x-freecloud"


@dataclass(frozen=True, slots=True)
class Keys:
    """The keys of one kind of mapping. Names are separated by spaces."""

    prefix: str  # of an ignored key's name in the note
    read: str
    ignored: str = ""
    refused: Mapping[str, str] = field(default_factory=dict)  # each with the reason or the way out

    def check(self, node: Node, report: Report, service: str = "") -> None:
        """Record the unknown, ignored and refused keys of a mapping. One outside a service is checked only once."""
        if not service:
            if node.key in report.checked:
                return
            report.checked.add(node.key)
        ignored = self.ignored.split()
        refused = {name: hint for names, hint in self.refused.items() for name in names.split()}
        check_keys(node, (*self.read.split(), *ignored, *refused), report)
        for name, entry in node.entries().items():
            if (name, entry.value) == ("network_mode", "none"):
                continue  # `read_networks` reads it
            if name in refused and not _is_default(name, entry):
                refuse = report.unsupported if _is_optional(name, entry) else report.refuse
                refuse(entry.place, entry.key, "not supported", refused[name])
            elif name in ignored or name in refused:
                report.ignored.append(Ignored(entry.place, service, self.prefix + name))


def _is_default(name: str, node: Node) -> bool:
    """Return whether a refused key only asks for what every container gets."""
    return not node.value or (isinstance(node.value, str) and node.value.lower() in ("false", *_DEFAULTS.get(name, ())))


def _is_optional(name: str, node: Node) -> bool:
    """Return whether a refused key can be left out. One that confines a container, or selects its data, cannot."""
    return name in _OPTIONAL or (name, node.value) in (("network_mode", "host"), ("runtime", "nvidia"))


_OPTIONAL = (
    "privileged", "pid", "ipc", "uts", "cgroup", "userns_mode", "devices", "device_cgroup_rules", "gpus", "group_add",
    "generic_resources", "use_api_socket", "external_links", "pre_start", "post_start", "pre_stop", "mode", "network",
    "extra_hosts", "entitlements", "mac_address", "ipv4_address", "ipv6_address", "link_local_ips",
)  # fmt: skip
_DEFAULTS = {
    "network_mode": ("bridge", "default"),
    "network": ("default",),
    "runtime": ("runc",),
    "ipc": ("private", "shareable"),
    "cgroup": ("private",),
    "isolation": ("default",),
    "driver": ("local",),
    "mode": ("replicated",),
}
_ISOLATED = "a container cannot share the namespaces of its node or of another container"
_NO_DEVICES = "a container has no access to devices"

TOP = Keys("", "version name include services networks volumes secrets configs", refused={"models": ""})
SERVICE = Keys(
    "",
    read="image build command entrypoint environment env_file secrets configs volumes tmpfs ports networks links "
    "container_name hostname extra_hosts depends_on healthcheck user working_dir read_only init stop_signal "
    "stop_grace_period cap_add cap_drop shm_size platform scale deploy cpus mem_limit profiles extends "
    "mem_reservation restart ulimits volumes_from pull_policy",
    ignored="expose labels label_file annotations security_opt sysctls dns dns_opt dns_search domainname "
    "logging tty stdin_open attach develop pull_refresh_after mem_swappiness "
    "memswap_limit oom_kill_disable oom_score_adj pids_limit cpu_count cpu_percent cpu_shares cpu_quota cpu_period "
    "cpu_rt_period cpu_rt_runtime cpuset blkio_config storage_opt cgroup_parent",
    refused={
        "privileged": "a container has only the default capabilities",
        "network_mode": "remove it; services reach each other by name, and `ports` opens a port on the nodes",
        "pid ipc uts cgroup userns_mode": _ISOLATED,
        "devices device_cgroup_rules gpus": _NO_DEVICES,
        "runtime isolation credential_spec": "containers run on Linux, with runc",
        "mac_address": "a container has no fixed address",
        "group_add": "name the group in `user`",
        "external_links": f"write {EXTENSION}: {{uses: {{HOST: APP}}}}",
        "use_api_socket": "the nodes do not run Docker",
        "pre_start post_start pre_stop": "use a service that must complete, or the entrypoint",
        "provider models": "",
    },
)
BUILD = Keys(
    "build.",
    read="context dockerfile dockerfile_inline target args",
    ignored="labels tags cache_from cache_to no_cache no_cache_filter pull platforms provenance sbom shm_size ulimits",
    refused={
        "additional_contexts ssh secrets entitlements privileged network extra_hosts isolation": (
            "build the image yourself, and name it in `image`"
        ),
    },
)
HEALTHCHECK = Keys("healthcheck.", "test disable interval timeout retries start_period", "start_interval")
DEPLOY = Keys(
    "deploy.",
    "replicas resources restart_policy",
    "labels endpoint_mode placement rollback_config update_config",
    {"mode": "use `replicas`"},
)
RESTART_POLICY = Keys("deploy.restart_policy.", "condition", "delay max_attempts window")
ULIMITS = Keys("ulimits.", " ".join(container_spec.ULIMITS), "core locks")
ULIMIT = Keys("ulimits.", "soft hard")
RESOURCES = Keys("deploy.resources.", "limits reservations")
LIMITS = Keys("deploy.resources.limits.", "cpus memory", "pids")
RESERVATIONS = Keys("deploy.resources.reservations.", "cpus memory", "", {"devices generic_resources": _NO_DEVICES})
DEPENDENCY = Keys("depends_on.", "condition required", "restart")
ENV_FILE = Keys("env_file.", "path required format")
PORT = Keys("ports.", "target published host_ip protocol app_protocol", "name mode")
MOUNT = Keys("volumes.", "type source target read_only volume tmpfs", "bind consistency", {"image": ""})
MOUNT_VOLUME = Keys("volumes.volume.", "", "nocopy labels", {"subpath": "use a volume of its own"})
MOUNT_TMPFS = Keys("volumes.tmpfs.", "size", "mode")
GRANTS = {kind: Keys(f"{kind}.", "source target", "uid gid mode") for kind in ("secrets", "configs")}
MEMBERSHIP = Keys(
    "networks.",
    "aliases",
    "priority gw_priority interface_name driver_opts",
    {"ipv4_address ipv6_address link_local_ips mac_address": "a container has no fixed address; use its name"},
)
NETWORK = Keys(
    "networks.",
    "name external driver internal",
    "driver_opts ipam enable_ipv4 enable_ipv6 attachable labels",
)
VOLUME = Keys(
    "volumes.", "name external", "labels", {"driver driver_opts": "a volume is a folder that the mesh manages"}
)
VOLUME_OPTIONS = Keys("", "size snapshots pause failover replicate")
DEFINITIONS = {
    "secrets": Keys("secrets.", "name file environment external", "labels", {"driver driver_opts template_driver": ""}),
    "configs": Keys("configs.", "name file environment content external", "labels", {"template_driver": ""}),
}
