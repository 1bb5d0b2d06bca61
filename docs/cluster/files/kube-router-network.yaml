# A patch for kube-router.yaml, with which kube-router also connects the pods.
spec:
  template:
    spec:
      volumes: [{name: cni, hostPath: {path: /etc/cni/net.d, type: DirectoryOrCreate}}]
      initContainers:
      - name: configure
        image: localhost/busybox:1
        volumeMounts: [{name: cni, mountPath: /etc/cni/net.d}]
        command:
        - sh
        - -c
        - |
          file=/etc/cni/net.d/10-kuberouter.conf
          test -e $file || echo '{"cniVersion": "1.0.0", "name": "pods", "type": "bridge", "bridge": "kube-bridge",
            "isDefaultGateway": true, "hairpinMode": true, "ipam": {"type": "host-local"}}' >$file
      containers:
      - name: kube-router
        args: [--run-service-proxy=false, --enable-overlay=false, --service-cluster-ip-range=10.96.0.0/16]
        securityContext: {privileged: true}
        volumeMounts: [{name: cni, mountPath: /etc/cni/net.d}]
