package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const prefix = "/registry/bench/"

var workloads = map[string]func(*worker, context.Context) error{
	"put": (*worker).put, "cas": (*worker).compareAndSwap, "get": (*worker).get, "replace": (*worker).replace,
	"list": (*worker).list, "page": (*worker).page, "watch": (*worker).watchHistory, "lease": (*worker).putWithLease,
	// In this workload, another client watches all keys and compacts the history.
	"churn": (*worker).replace,
}

var events atomic.Int64

// A worker is one client, which sends its requests one at a time.
type worker struct {
	*clientv3.Client
	number      int
	modRevision int64
	lease       clientv3.LeaseID
	buffer      []byte
}

func newWorker(client *clientv3.Client, number int) *worker {
	return &worker{Client: client, number: number, buffer: bytes.Repeat([]byte("v"), *valueBytes)}
}

func (w *worker) send(request func(*worker, context.Context) error) error {
	if *timeout == 0 {
		return request(w, context.Background())
	}
	ctx, cancel := context.WithTimeout(context.Background(), *timeout)
	defer cancel()
	return request(w, ctx)
}

func key(number int) string { return fmt.Sprintf("%s%032d", prefix, number) }

func (w *worker) value() string {
	for at := 0; at+8 <= len(w.buffer)/2; at += 8 {
		binary.LittleEndian.PutUint64(w.buffer[at:], rand.Uint64())
	}
	return string(w.buffer)
}

func (w *worker) put(ctx context.Context) error {
	_, err := w.Put(ctx, key(rand.IntN(*keys)), w.value())
	return err
}

func (w *worker) get(ctx context.Context) error {
	_, err := w.Get(ctx, key(rand.IntN(*keys)))
	return err
}

func (w *worker) list(ctx context.Context) error {
	_, err := w.Get(ctx, prefix, clientv3.WithPrefix())
	return err
}

// page reads the first page of a list, with kubectl's limit.
func (w *worker) page(ctx context.Context) error {
	_, err := w.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithLimit(500))
	return err
}

// watchHistory creates a watch from the first revision, and cancels it after one response.
func (w *worker) watchHistory(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	response := <-w.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(1))
	return response.Err()
}

// putWithLease writes under a lease of 2 s that it keeps alive, so it fails once the lease is lost.
func (w *worker) putWithLease(ctx context.Context) error {
	if w.lease == clientv3.NoLease {
		granted, err := w.Grant(ctx, 2)
		check(err)
		_, err = w.KeepAlive(context.Background(), granted.ID)
		check(err)
		w.lease = granted.ID
	}
	_, err := w.Put(ctx, fmt.Sprintf("/registry/leases/%d", w.number), w.value(), clientv3.WithLease(w.lease))
	return err
}

func (w *worker) compareAndSwap(ctx context.Context) error { return w.update(ctx, key(w.number)) }

// replace reads a key, and then replaces its value.
func (w *worker) replace(ctx context.Context) error {
	name := key(rand.IntN(*keys))
	response, err := w.Get(ctx, name)
	if err != nil {
		return err
	}
	if len(response.Kvs) == 0 {
		return fmt.Errorf("%s is missing", name)
	}
	w.modRevision = response.Kvs[0].ModRevision
	return w.update(ctx, name)
}

// update writes a key as kube-apiserver does, and tries again if its revision has changed.
func (w *worker) update(ctx context.Context, name string) error {
	for {
		unchanged := clientv3.Compare(clientv3.ModRevision(name), "=", w.modRevision)
		response, err := w.Txn(ctx).If(unchanged).Then(clientv3.OpPut(name, w.value())).Else(clientv3.OpGet(name)).Commit()
		if err != nil {
			return err
		}
		// The empty server returns neither a header nor the responses of a branch.
		if response.Succeeded || len(response.Responses) == 0 {
			w.modRevision = response.Header.GetRevision()
			return nil
		}
		w.modRevision = 0
		for _, kv := range response.Responses[0].GetResponseRange().Kvs {
			w.modRevision = kv.ModRevision
		}
	}
}

func watchAll(client *clientv3.Client) {
	for response := range client.Watch(context.Background(), prefix, clientv3.WithPrefix(), clientv3.WithPrevKV()) {
		check(response.Err())
		events.Add(int64(len(response.Events)))
	}
}

// compactOften compacts once in each interval, and keeps the history of half an interval.
func compactOften(client *clientv3.Client, interval time.Duration) {
	for ticks := time.Tick(interval / 2); ; {
		response, err := client.Get(context.Background(), key(0))
		check(err)
		<-ticks
		// A physical compaction cannot be deferred until the measurement has ended.
		_, err = client.Compact(context.Background(), response.Header.Revision, clientv3.WithCompactPhysical())
		check(err)
		<-ticks
	}
}
