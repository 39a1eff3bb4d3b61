#!/bin/sh
# Stands in for K3s's installer, for servers. As that does, it replaces the saved flags and K3S_
# variables, and restarts K3s only if they or the version have changed.
set -e
unit=/etc/systemd/system/k3s.service bin=/usr/local/bin
write() { sudo install -m "$1" /dev/stdin "$2"; }
digests() { sudo sha256sum $bin/k3s $unit $unit.env 2>&1 || true; }

set -- $INSTALL_K3S_EXEC "$@"
if [ "$1" = server ]; then
    shift
elif [ "$1" = agent ] || [ -n "$K3S_URL" ]; then
    echo "[ERROR]  this stand-in has no agents" >&2
    exit 1
fi
before=$(digests)

write 755 $bin/k3s <<END
#!/bin/sh
export PATH=/opt/k3s/bin:\$PATH PYTHONPATH=/opt/k3s STAND_IN_VERSION=$INSTALL_K3S_VERSION
exec python3 -P -m conformance.distributions.stand_ins k3s "\$@"
END
write 755 $bin/k3s-killall.sh <<'END'
#!/bin/sh
[ "$(id -u)" = 0 ] || exec sudo "$0"
systemctl stop k3s
END
# It reloads systemd before it deletes the unit. The unit's drop-ins and /etc/default/k3s stay.
write 755 $bin/k3s-uninstall.sh <<END
#!/bin/sh
[ "\$(id -u)" = 0 ] || exec sudo "\$0"
$bin/k3s-killall.sh
systemctl disable k3s
systemctl reset-failed k3s
systemctl daemon-reload
rm -rf $unit $unit.env /etc/rancher/k3s /run/k3s /var/lib/rancher/k3s /var/lib/kubelet
rm -f $bin/k3s $bin/k3s-killall.sh $bin/k3s-uninstall.sh
END
env | sed -n "s/^\(K3S_[^=]*\)=\(.*\)/\1='\2'/p" | sort | write 600 $unit.env
write 644 $unit <<END
[Unit]
Description=A stand-in for K3s
Wants=network-online.target
After=network-online.target

[Install]
WantedBy=multi-user.target

[Service]
Type=notify
NotifyAccess=all
EnvironmentFile=-/etc/default/%N
EnvironmentFile=-/etc/sysconfig/%N
EnvironmentFile=-$unit.env
TimeoutStartSec=0
TimeoutStopSec=5
Restart=always
RestartSec=5s
ExecStart=$bin/k3s \\
$(printf '    server \\\n'; for word; do printf "\t'%s' \\\\\n" "$word"; done)

END
[ "$INSTALL_K3S_SKIP_ENABLE" != true ] || exit 0
sudo systemctl enable --quiet k3s
sudo systemctl daemon-reload
[ "$INSTALL_K3S_SKIP_START" != true ] || exit 0
if [ "$(digests)" = "$before" ] && [ "$INSTALL_K3S_FORCE_RESTART" != true ]; then
    echo "[INFO]  Nothing has changed, so K3s is not restarted"
    exit
fi
echo "[INFO]  systemd: Starting k3s (a stand-in, with a real API server)"
sudo systemctl restart k3s
