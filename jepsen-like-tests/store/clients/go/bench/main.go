// Command bench generates load with etcd's own client, clientv3. It takes the arguments of
// `engram bench` and prints the same JSON, so that the benchmarks can use either client.
package main

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"flag"
	"log"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var (
	endpoints   = flag.String("endpoints", "", "client URLs, comma separated; connections are spread over them")
	clients     = flag.Int("clients", 64, "concurrent requests")
	connections = flag.Int("connections", 8, "connections that the clients share")
	seconds     = flag.Float64("seconds", 5, "length of the measurement")
	warmup      = flag.Float64("warmup-seconds", 0, "length of the warm-up")
	keys        = flag.Int("keys", 100000, "number of different keys")
	valueBytes  = flag.Int("value-bytes", 256, "length of each value, half of which is random")
	serverPIDs  = flag.String("server-pids", "", "processes whose CPU time is reported, comma separated")
	pemFile     = flag.String("pem", "", "file with a certificate that client and server share, and its key")
	user        = flag.String("user", "", "name:password")
	timeout     = flag.Duration("timeout", 0, "time after which a request is cancelled; 0 means never")
	_           = flag.Bool("json", true, "the output is always JSON")
)

// A tally collects the results of all clients.
type tally struct {
	sync.Mutex
	latencies   []time.Duration
	errors      int
	firstError  *string
	lastSuccess time.Time
	longestGap  time.Duration
}

func (t *tally) count(began time.Time, err error) {
	t.Lock()
	defer t.Unlock()
	if err != nil {
		if t.errors++; t.firstError == nil {
			t.firstError = new(err.Error())
		}
		return
	}
	now := time.Now()
	t.latencies = append(t.latencies, now.Sub(began))
	t.longestGap, t.lastSuccess = max(t.longestGap, now.Sub(t.lastSuccess)), now
}

func main() {
	if len(os.Args) < 2 || workloads[os.Args[1]] == nil {
		log.Fatal("usage: bench put|cas|get|replace|churn|list|page|watch|lease --endpoints=URL [FLAGS]")
	}
	check(flag.CommandLine.Parse(os.Args[2:]))
	// With its tiny heap, this program would collect garbage far more often than a real client does.
	debug.SetGCPercent(1000)
	urls := strings.Split(*endpoints, ",")
	var pool []*clientv3.Client
	for number := range *connections {
		pool = append(pool, connect(urls[number%len(urls)]))
	}
	start := time.Now().Add(duration(*warmup))
	end := start.Add(duration(*seconds))
	results := tally{lastSuccess: start}
	if os.Args[1] == "churn" {
		go watchAll(connect(urls[0]))
		go compactOften(connect(urls[0]), duration(*seconds/2))
	}
	for number := range *clients {
		go func() {
			it, request := newWorker(pool[number%len(pool)], number), workloads[os.Args[1]]
			for began := time.Now(); began.Before(end); began = time.Now() {
				if err := it.send(request); began.After(start) {
					results.count(began, err)
				}
			}
		}()
	}
	time.Sleep(time.Until(start))
	cpu := serverCPU()
	time.Sleep(time.Until(end))
	results.Lock()
	report(&results, time.Since(start), serverCPU()-cpu)
}

func report(results *tally, elapsed, cpu time.Duration) {
	longestGap := max(results.longestGap, time.Since(results.lastSuccess))
	count := len(results.latencies)
	if count == 0 {
		results.latencies = []time.Duration{0}
	}
	slices.Sort(results.latencies)
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"operations":                  count,
		"errors":                      results.errors,
		"first_error":                 results.firstError,
		"operations_per_second":       float64(count) / elapsed.Seconds(),
		"events_per_second":           float64(events.Load()) / elapsed.Seconds(),
		"p50_us":                      results.latencies[count/2].Microseconds(),
		"p99_us":                      results.latencies[count*99/100].Microseconds(),
		"longest_gap_us":              longestGap.Microseconds(),
		"server_cpu_us_per_operation": float64(cpu.Microseconds()) / float64(max(count, 1)),
	}))
}

func connect(url string) *clientv3.Client {
	config := clientv3.Config{Endpoints: []string{url}, DialTimeout: 10 * time.Second, Logger: zap.NewNop()}
	config.Username, config.Password, _ = strings.Cut(*user, ":")
	if *pemFile != "" {
		pair, err := tls.LoadX509KeyPair(*pemFile, *pemFile)
		check(err)
		config.TLS = &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: x509.NewCertPool()}
		config.TLS.RootCAs.AddCert(pair.Leaf)
	}
	client, err := clientv3.New(config)
	check(err)
	return client
}

// serverCPU returns the CPU time of the servers. proc_pid_stat(5) counts it in ticks of 10 ms.
func serverCPU() (total time.Duration) {
	for pid := range strings.SplitSeq(*serverPIDs, ",") {
		stat, _ := os.ReadFile("/proc/" + pid + "/stat")
		if _, fields, found := strings.Cut(string(stat), ") "); found {
			for _, field := range strings.Fields(fields)[11:13] {
				ticks, err := strconv.Atoi(field)
				check(err)
				total += time.Duration(ticks) * 10 * time.Millisecond
			}
		}
	}
	return total
}

func duration(seconds float64) time.Duration { return time.Duration(seconds * float64(time.Second)) }

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
