// Scenarios on three members. Arguments: the scenario, the endpoints with commas, and a number of
// leases. After the line `restart`, the harness restarts each member in turn and then sends a line.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

const (
	scenarioTimeout = 5 * time.Minute
	leaseTTLSeconds = 600
)

var scenarios = map[string]func(context.Context, *cluster) (string, error){
	"many_leases":     manyLeases,
	"rolling_restart": rollingRestart,
}

// cluster is a client of all members that counts its connections.
type cluster struct {
	*clientv3.Client
	connections atomic.Int64
}

func runScenario(name string) (string, error) {
	c := &cluster{}
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		connection, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
		if err == nil {
			c.connections.Add(1)
		}
		return connection, err
	}
	var err error
	c.Client, err = clientv3.New(clientv3.Config{
		Endpoints:   strings.Split(os.Args[2], ","),
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)},
		Logger:      zap.NewNop(),
	})
	if err != nil {
		return "", err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), scenarioTimeout)
	defer cancel()
	return scenarios[name](ctx, c)
}

func restartMembers() error {
	fmt.Println("restart")
	_, err := bufio.NewReader(os.Stdin).ReadString('\n')
	return err
}

// inParallel runs the workers and returns their errors.
func inParallel(workers int, work func(worker int) error) error {
	failures := make([]error, workers)
	var group sync.WaitGroup
	for worker := range workers {
		group.Go(func() { failures[worker] = work(worker) })
	}
	group.Wait()
	return errors.Join(failures...)
}

// manyLeases renews all leases at once on one stream, before and during a restart.
func manyLeases(ctx context.Context, c *cluster) (string, error) {
	count, err := strconv.Atoi(os.Args[3])
	if err != nil {
		return "", err
	}
	const workers = 200
	ids := make([]clientv3.LeaseID, count)
	err = inParallel(workers, func(worker int) error {
		for at := worker; at < count; at += workers {
			granted, err := c.Grant(ctx, leaseTTLSeconds)
			if err != nil {
				return err
			}
			ids[at] = granted.ID
		}
		return nil
	})
	if err != nil {
		return "", err
	}
	if err := renewAll(ctx, c, ids); err != nil {
		return "", err
	}
	if connections := c.connections.Load(); connections > int64(len(c.Endpoints())) {
		return "", fmt.Errorf("the client needed %d connections", connections)
	}
	renewed := make(chan error, 1)
	go func() { renewed <- renewAll(ctx, c, ids) }()
	if err := errors.Join(restartMembers(), <-renewed); err != nil {
		return "", err
	}
	listed, err := c.Leases(ctx)
	if err != nil {
		return "", err
	}
	if len(listed.Leases) < count {
		return "", fmt.Errorf("%d of %d leases are left", len(listed.Leases), count)
	}
	return fmt.Sprint(count, " leases"), nil
}

// renewAll keeps the leases alive until each was renewed. A new lessor finds all of them due.
func renewAll(ctx context.Context, c *cluster, ids []clientv3.LeaseID) error {
	lessor := clientv3.NewLeaseFromLeaseClient(clientv3.RetryLeaseClient(c.Client), c.Client, scenarioTimeout)
	defer lessor.Close()
	renewals := make([]<-chan *clientv3.LeaseKeepAliveResponse, len(ids))
	for at, id := range ids {
		var err error
		if renewals[at], err = lessor.KeepAlive(context.Background(), id); err != nil {
			return err
		}
	}
	for at, renewal := range renewals {
		select {
		case response := <-renewal:
			if response == nil {
				return fmt.Errorf("lease %d of %d was lost", at, len(ids))
			}
		case <-ctx.Done():
			return fmt.Errorf("lease %d of %d was not renewed", at, len(ids))
		}
	}
	return nil
}

// rollingRestart writes and reads without a pause while the members restart. No call may fail.
func rollingRestart(ctx context.Context, c *cluster) (string, error) {
	const workers = 48
	var restarted atomic.Bool
	var warmingUp sync.WaitGroup
	warmingUp.Add(workers)
	load := make(chan error, 1)
	go func() {
		load <- inParallel(workers, func(worker int) error {
			warmedUp := sync.OnceFunc(warmingUp.Done)
			defer warmedUp()
			for number := 0; !restarted.Load(); number++ {
				if err := putAndGet(ctx, c, fmt.Sprint(prefix, worker), strconv.Itoa(number)); err != nil {
					return err
				}
				if number == 3 {
					warmedUp()
				}
			}
			return nil
		})
	}()
	warmingUp.Wait()
	err := restartMembers()
	restarted.Store(true)
	return "no call failed", errors.Join(err, <-load)
}

func putAndGet(ctx context.Context, c *cluster, key, value string) error {
	if _, err := c.Put(ctx, key, value); err != nil {
		return fmt.Errorf("put: %w", err)
	}
	read, err := c.Get(ctx, key)
	if err != nil {
		return fmt.Errorf("get: %w", err)
	}
	if len(read.Kvs) != 1 || string(read.Kvs[0].Value) != value {
		return fmt.Errorf("wrote %s and read %v", value, read.Kvs)
	}
	return nil
}
