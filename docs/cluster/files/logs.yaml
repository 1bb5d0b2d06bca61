# rsyslog on every node sends the containers' logs to one collector.
apiVersion: v1
kind: ConfigMap
metadata: {name: rsyslog}
data:
  shipper.conf: |
    global(workDirectory="/positions")
    module(load="imfile")
    input(type="imfile" file="/var/log/pods/*/*/*.log" tag="pod" addMetadata="on" ruleset="ship")
    template(name="line" type="string" string="%$!node% %$!metadata!filename:F,47:5% %msg%\n")
    ruleset(name="ship") {
      set $!node = getenv("NODE");
      action(type="omfwd" target="log-collector" protocol="tcp" template="line"
             action.resumeRetryCount="-1" action.resumeInterval="2")
    }
  collector.conf: |
    module(load="imtcp")
    input(type="imtcp" port="514" supportOctetCountedFraming="off")
    template(name="line" type="string" string="%rawmsg%\n")
    action(type="omfile" file="/logs/all" template="line")
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: log-shipper}
spec:
  selector: {matchLabels: {app: log-shipper}}
  template:
    metadata: {labels: {app: log-shipper}}
    spec:
      tolerations: [{operator: Exists}]
      volumes:
      - {name: config, configMap: {name: rsyslog}}
      - {name: pods, hostPath: {path: /var/log/pods}}
      - {name: positions, hostPath: {path: /var/lib/log-shipper, type: DirectoryOrCreate}}
      containers:
      - name: rsyslog
        image: localhost/rsyslog:1
        args: [-f, /config/shipper.conf]
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        volumeMounts:
        - {name: config, mountPath: /config}
        - {name: pods, mountPath: /var/log/pods, readOnly: true}
        - {name: positions, mountPath: /positions}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: logs}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: log-collector}
spec:
  selector: {matchLabels: {app: log-collector}}
  template:
    metadata: {labels: {app: log-collector}}
    spec:
      volumes:
      - {name: config, configMap: {name: rsyslog}}
      - {name: logs, persistentVolumeClaim: {claimName: logs}}
      containers:
      - name: rsyslog
        image: localhost/rsyslog:1
        args: [-x, -f, /config/collector.conf]
        volumeMounts: [{name: config, mountPath: /config}, {name: logs, mountPath: /logs}]
---
apiVersion: v1
kind: Service
metadata: {name: log-collector}
spec:
  selector: {app: log-collector}
  ports: [{port: 514}]
