pause-image: localhost/pause:1
kubelet-arg+: [fail-cgroupv1=false]
