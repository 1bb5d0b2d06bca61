# A claim of the default class, and a pod that adds a line to a file on it.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: notes}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: writer}
spec:
  restartPolicy: Never
  securityContext: {runAsUser: 1000}
  volumes: [{name: notes, persistentVolumeClaim: {claimName: notes}}]
  containers:
  - name: writer
    image: localhost/busybox:1
    command: [sh, -c, 'echo a pod was here >> /notes/visits']
    volumeMounts: [{name: notes, mountPath: /notes}]
