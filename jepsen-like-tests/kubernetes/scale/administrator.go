package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"sync"
	"syscall"
	"time"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// A sample is the result of one request.
type sample struct {
	IsList  bool
	Seconds float64
	Error   string
}

func timed(request func() error) (result sample) {
	began := time.Now()
	if err := request(); err != nil {
		result.Error = err.Error()
	}
	result.Seconds = time.Since(began).Seconds()
	return result
}

// A recorder collects samples.
type recorder struct {
	sync.Mutex
	samples []sample
}

func (r *recorder) add(it sample) {
	r.Lock()
	defer r.Unlock()
	r.samples = append(r.samples, it)
}

func (r *recorder) take() (samples []sample) {
	r.Lock()
	defer r.Unlock()
	samples, r.samples = r.samples, nil
	return samples
}

// checkObjectives checks the samples so far against Kubernetes' objectives, and discards them.
func (r *recorder) checkObjectives(who string) {
	seconds, errors := map[bool][]float64{}, 0
	for _, it := range r.take() {
		seconds[it.IsList] = append(seconds[it.IsList], it.Seconds)
		if it.Error != "" {
			if errors++; errors == 1 {
				fmt.Println("the first error:", it.Error)
			}
		}
	}
	calls, lists := slices.Sorted(slices.Values(seconds[false])), seconds[true]
	if len(calls) == 0 {
		expect(who+": a call completes", false)
		return
	}
	require(fmt.Sprintf("%s: p99 of %d calls", who, len(calls)), calls[len(calls)*99/100], 1, "s")
	show(who+": slowest call", slices.Max(calls), "s")
	if len(lists) > 0 {
		require(fmt.Sprintf("%s: slowest of %d lists of all pods", who, len(lists)), slices.Max(lists), 30, "s")
	}
	requireNone(who+": failed requests", errors)
}

// startAdministrator runs the administrator in another process, so that the goroutines of the
// kubelets do not delay its requests. The returned function waits for the open requests, and checks
// the objectives.
func startAdministrator(c *controlPlane) (finish func()) {
	process := exec.Command(must(os.Executable()), "administrator", c.folder, c.url)
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	input, output := must(process.StdinPipe()), must(process.StdoutPipe())
	check(process.Start())
	return func() {
		var results recorder
		check(input.Close())
		check(json.NewDecoder(output).Decode(&results.samples))
		check(process.Wait())
		results.checkObjectives("administrator")
	}
}

// actAsAdministrator creates five ConfigMaps a second and lists all pods once a minute, until its
// input ends. It sends each request on time, even while earlier requests have no response.
func actAsAdministrator(c *controlPlane) {
	config := c.config("admin", "system:masters")
	config.ContentType, config.Timeout, config.DisableCompression = "application/json", time.Minute, true
	writer := must(kubernetes.NewForConfig(config)).CoreV1().ConfigMaps("default")
	// Another certificate gives the lists their own connection, as a second kubectl would have.
	config.TLSClientConfig = c.config("admin", "system:masters").TLSClientConfig
	reader := must(kubernetes.NewForConfig(config)).CoreV1().RESTClient()
	write := func() error {
		_, err := writer.Create(ctx, &core.ConfigMap{ObjectMeta: meta.ObjectMeta{GenerateName: "note-"}}, meta.CreateOptions{})
		return err
	}
	list := func() error {
		body, err := reader.Get().Resource("pods").Stream(ctx)
		if err == nil {
			_, err = io.Copy(io.Discard, body)
		}
		return err
	}
	var results recorder
	var requests sync.WaitGroup
	ended, ticks := make(chan error), time.Tick(200*time.Millisecond)
	go func() { _, err := io.ReadAll(os.Stdin); ended <- err }()
	for tick := 0; ; tick++ {
		requests.Go(func() { results.add(timed(write)) })
		if tick%300 == 5 {
			requests.Go(func() { it := timed(list); it.IsList = true; results.add(it) })
		}
		select {
		case <-ticks:
		case <-ended:
			requests.Wait()
			exit(json.NewEncoder(os.Stdout).Encode(results.take()))
		}
	}
}
