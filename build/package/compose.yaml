# Three members on one machine, for development: no TLS, and published on loopback only.
x-member: &member
  image: localhost/engram:0.4.0
  restart: unless-stopped
  read_only: true
  environment:
    ETCD_DATA_DIR: /var/lib/etcd/data
    ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
    ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
    ETCD_REJECT_FOREIGN_REQUESTS: "true"
    ETCD_INITIAL_CLUSTER: m1=http://m1:2380,m2=http://m2:2380,m3=http://m3:2380
  healthcheck:
    test: [CMD, etcdctl, endpoint, health]
    interval: 10s

services:
  m1:
    <<: *member
    command: etcd --name=m1 --advertise-client-urls=http://m1:2379 --initial-advertise-peer-urls=http://m1:2380
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["m1:/var/lib/etcd"]
  m2:
    <<: *member
    command: etcd --name=m2 --advertise-client-urls=http://m2:2379 --initial-advertise-peer-urls=http://m2:2380
    ports: ["127.0.0.1:2479:2379"]
    volumes: ["m2:/var/lib/etcd"]
  m3:
    <<: *member
    command: etcd --name=m3 --advertise-client-urls=http://m3:2379 --initial-advertise-peer-urls=http://m3:2380
    ports: ["127.0.0.1:2579:2379"]
    volumes: ["m3:/var/lib/etcd"]

volumes: {m1: {}, m2: {}, m3: {}}
