package main

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// workCounters holds the work that a control plane has done since its start.
type workCounters struct {
	requests, leaseRequests float64
	// busySeconds has an entry for each of Engram's stages that can use only one core.
	busySeconds map[string]float64
}

var (
	stagesByTask   = map[string]string{"cache": "pod cache", "informer": "pod informer", "scheduler": "scheduler loop"}
	stagesByThread = map[string]string{
		"engram-apply": "store's apply thread", "engram-raft": "store's consensus thread", "engram-log": "store's log thread",
	}
)

// readWork reads the counters from an API server's metrics, and from the threads of the store's
// process. The time of a task includes its waits for a processor, whereas a thread has CPU time.
func readWork(metrics string, storePID int) workCounters {
	work := workCounters{
		requests:      sumSeries(metrics, "apiserver_request_total", ""),
		leaseRequests: sumSeries(metrics, "apiserver_request_total", `resource="leases"`),
		busySeconds:   map[string]float64{},
	}
	for task, stage := range stagesByTask {
		work.busySeconds[stage] = sumSeries(metrics, "engram_task_busy_seconds_total", fmt.Sprintf(`resource="pods",task=%q`, task))
	}
	for _, path := range must(filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", storePID))) {
		// The read fails if the thread has ended.
		stat, _ := os.ReadFile(path)
		for thread, stage := range stagesByThread {
			if strings.Contains(string(stat), "("+thread+")") {
				work.busySeconds[stage] += parseCPUSeconds(stat)
			}
		}
	}
	return work
}

// showSince prints the requests for each pod, and the rate at which each stage would be always busy.
func (w workCounters) showSince(before workCounters, pods float64) {
	show("requests for each pod", (w.requests-before.requests)/pods, "")
	show("  of these, for Leases", (w.leaseRequests-before.leaseRequests)/pods, "")
	for _, stage := range slices.Sorted(maps.Keys(w.busySeconds)) {
		if seconds := w.busySeconds[stage] - before.busySeconds[stage]; seconds > 0 {
			show("ceiling of the "+stage, pods/seconds, "pods/s")
		}
	}
}

// sumSeries returns the sum of a metric's series whose labels contain a text.
func sumSeries(metrics, name, labels string) (total float64) {
	for line := range strings.SplitSeq(metrics, "\n") {
		if strings.HasPrefix(line, name+"{") && strings.Contains(line, labels) {
			total += must(strconv.ParseFloat(line[strings.LastIndex(line, " ")+1:], 64))
		}
	}
	return total
}

// parseCPUSeconds returns the CPU time in a proc_pid_stat(5) file, which counts ticks of 10 ms.
func parseCPUSeconds(stat []byte) (total float64) {
	_, fields, _ := strings.Cut(string(stat), ") ")
	for _, ticks := range strings.Fields(fields)[11:13] {
		total += must(strconv.ParseFloat(ticks, 64)) / 100
	}
	return total
}
