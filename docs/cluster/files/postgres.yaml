# db-0 takes writes; every other pod starts as its copy and follows it.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  replicas: 2
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      securityContext: {runAsUser: 65534}
      containers:
      - name: postgres
        image: localhost/postgres:1
        env:
        - {name: PGDATA, value: /volume/data}
        - {name: PGHOST, value: /tmp}
        - {name: PGUSER, value: postgres}
        - {name: PGPASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}
        command:
        - sh
        - -ec
        - |
          if [ ! -d $PGDATA ]; then
            rm -rf /volume/new
            if [ $HOSTNAME = db-0 ]; then
              echo "$PGPASSWORD" | initdb -D /volume/new -U postgres -E UTF8 --auth=scram-sha-256 --pwfile=/dev/stdin
              echo 'host all,replication all all scram-sha-256' >> /volume/new/pg_hba.conf
            else
              until pg_basebackup -D /volume/new -h db-0.db --checkpoint=fast --write-recovery-conf; do sleep 1; done
            fi
            mv /volume/new $PGDATA
          fi
          exec postgres -k /tmp -h '*' -c jit=off -c wal_keep_size=256MB
        readinessProbe: {exec: {command: [pg_isready]}, periodSeconds: 3, timeoutSeconds: 5}
        volumeMounts: [{name: data, mountPath: /volume}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  selector: {app: db}
  clusterIP: None
  ports: [{port: 5432}]
