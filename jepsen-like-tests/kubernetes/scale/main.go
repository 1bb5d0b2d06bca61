// Command scale measures a control plane at Kubernetes' published limits. It starts the control
// plane itself, on loopback and in a temporary folder. See docs/reference/performance.md.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"k8s.io/klog/v2"
)

const usage = `usage: scale SCENARIO [FLAGS]
  cluster    start all pods on the simulated nodes of engram dev, and restart it after kill -9
  kubelets   change pods on nodes that each have their own connection, and reconnect all nodes at once
  churn      change a small cluster for a long time, and check that its memory levels off`

var (
	engram      = flag.String("engram", "bin/engram", "the Engram binary")
	upstream    = flag.String("kubernetes", "", "kubelets: measure etcd and Kubernetes from this folder instead of Engram")
	nodes       = flag.Int("nodes", 5000, "cluster and kubelets: the number of nodes")
	podsPerNode = flag.Int("pods-per-node", 30, "cluster and kubelets: the number of pods for each node")
	changes     = flag.Int("changes", 10, "kubelets and churn: the number of changes per second")
	length      = flag.Duration("duration", 90*time.Second, "kubelets: the length of each phase; churn: the total length")
	timeout     = flag.Duration("timeout", 30*time.Minute, "how long nodes and pods may take to become ready")
	checksGoals = flag.Bool("goals", true, "fail if a required limit on time or memory is exceeded")
)

var (
	ctx            = context.Background()
	passed, failed int
	// exiting is held from the first call of exit, so that only the first error is printed.
	exiting sync.Mutex
	cleanUp = func() {}
)

func main() {
	klog.SetLogger(klog.Logger{})
	if len(os.Args) == 4 && os.Args[1] == "administrator" {
		actAsAdministrator(&controlPlane{folder: os.Args[2], url: os.Args[3]})
	}
	scenarios := map[string]func(){"cluster": measureCluster, "kubelets": measureKubelets, "churn": measureChurn}
	if len(os.Args) < 2 || scenarios[os.Args[1]] == nil {
		fmt.Fprintln(os.Stderr, usage)
		flag.PrintDefaults()
		os.Exit(2)
	}
	check(flag.CommandLine.Parse(os.Args[2:]))
	if min(*nodes, *podsPerNode, *changes) < 1 || *length < time.Second {
		exit(fmt.Errorf("--nodes, --pods-per-node and --changes must be at least 1, and --duration at least 1s"))
	}
	if *upstream != "" && os.Args[1] != "kubelets" {
		exit(fmt.Errorf("only the scenario kubelets supports --kubernetes"))
	}
	interrupts := make(chan os.Signal, 1)
	signal.Notify(interrupts, os.Interrupt, syscall.SIGTERM)
	go func() { exit(fmt.Errorf("%v", <-interrupts)) }()
	scenarios[os.Args[1]]()
	fmt.Printf("suite scale, %s: %d passed, %d failed\n", os.Args[1], passed, failed)
	exit(nil)
}

func exit(err error) {
	exiting.Lock()
	if err != nil {
		fmt.Println("FAILED:", err)
		failed++
	}
	cleanUp()
	os.Exit(min(failed, 1))
}

func check(err error) {
	if err != nil {
		exit(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// show prints a measurement.
func show(name string, value float64, unit string) { fmt.Printf("%-52s %9.2f %s\n", name, value, unit) }

// require prints a measurement of time or memory, which must be below the limit.
func require(name string, value, limit float64, unit string) {
	show(name, value, fmt.Sprintf("%s (limit %g)", unit, limit))
	if *checksGoals {
		expect(name, value < limit)
	}
}

// requireNone prints a number of faults, which must be zero on any machine.
func requireNone(name string, count int) {
	fmt.Printf("%-52s %6d\n", name, count)
	expect(name, count == 0)
}

func expect(name string, holds bool) {
	if holds {
		passed++
		return
	}
	failed++
	fmt.Println("FAILED:", name)
}

// waitFor polls a condition until it holds, and returns the seconds that this took.
func waitFor(what string, interval time.Duration, holds func() bool) float64 {
	began := time.Now()
	for ; !holds(); time.Sleep(interval) {
		if time.Since(began) > *timeout {
			exit(fmt.Errorf("timed out waiting for %s", what))
		}
	}
	return time.Since(began).Seconds()
}

// inParallel calls work with each number below count, eight calls at a time.
func inParallel(count int, work func(number int)) {
	var workers sync.WaitGroup
	for first := range 8 {
		workers.Go(func() {
			for number := first; number < count; number += 8 {
				work(number)
			}
		})
	}
	workers.Wait()
}
