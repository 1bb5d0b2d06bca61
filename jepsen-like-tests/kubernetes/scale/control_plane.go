package main

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"k8s.io/client-go/kubernetes"
)

// A controlPlane is `engram dev`, or etcd with Kubernetes' three programs.
type controlPlane struct {
	folder, url string
	storePort   int
	processes   []*exec.Cmd
	admin       *kubernetes.Clientset
}

func startControlPlane(simulatedNodes int) *controlPlane {
	port := freePorts(3)
	it := &controlPlane{folder: must(os.MkdirTemp("", "engram-scale-")), url: fmt.Sprint("https://127.0.0.1:", port+2), storePort: port}
	cleanUp = func() {
		it.kill()
		if log, _ := os.ReadFile(filepath.Join(it.folder, "output.log")); failed > 0 {
			fmt.Printf("the end of the control plane's output:\n%s\n", log[max(0, len(log)-2000):])
		}
		_ = os.RemoveAll(it.folder)
	}
	if *upstream == "" {
		it.startEngram(simulatedNodes)
	} else {
		it.startKubernetes()
	}
	it.waitUntilReady()
	return it
}

// freePorts returns the first of some consecutive free ports below the ephemeral range.
func freePorts(count int) int {
	for port, free := 7000+os.Getpid()%300*count, 0; ; port++ {
		listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
		if err != nil {
			free = 0
			continue
		}
		check(listener.Close())
		if free++; free == count {
			return port - count + 1
		}
	}
}

func (c *controlPlane) startEngram(simulatedNodes int) {
	c.start(*engram, "dev", "--data-dir="+filepath.Join(c.folder, "data"), fmt.Sprint("--client-port=", c.storePort),
		fmt.Sprint("--kube-port=", c.storePort+2), fmt.Sprint("--sim-nodes=", simulatedNodes))
}

func (c *controlPlane) startKubernetes() {
	c.createAuthority()
	store := fmt.Sprint("http://127.0.0.1:", c.storePort)
	c.start(filepath.Join(*upstream, "etcd"), "--data-dir="+c.file("etcd"), "--quota-backend-bytes=8589934592",
		"--listen-client-urls="+store, "--advertise-client-urls="+store, fmt.Sprint("--listen-peer-urls=http://127.0.0.1:", c.storePort+1))
	c.start(filepath.Join(*upstream, "kube-apiserver"), "--etcd-servers="+store, "--bind-address=127.0.0.1",
		fmt.Sprint("--secure-port=", c.storePort+2), "--cert-dir="+c.file("serving"), "--client-ca-file="+c.file("ca.crt"),
		"--authorization-mode=Node,RBAC", "--enable-admission-plugins=NodeRestriction", "--service-cluster-ip-range=10.96.0.0/16",
		"--service-account-issuer=https://kubernetes.default.svc", "--service-account-key-file="+c.file("ca.key"),
		"--service-account-signing-key-file="+c.file("ca.key"))
	c.waitUntilReady()
	for name, flag := range map[string]string{
		"kube-controller-manager": "--use-service-account-credentials --flex-volume-plugin-dir=plugins", "kube-scheduler": "",
	} {
		c.start(filepath.Join(*upstream, name), append(strings.Fields(flag), "--kubeconfig="+c.writeKubeconfig("system:"+name),
			"--secure-port=0", "--leader-elect=false", "--kube-api-qps=200", "--kube-api-burst=200")...)
	}
}

// file returns a path in the folder in which `engram dev` keeps its certificates.
func (c *controlPlane) file(name string) string {
	return filepath.Join(c.folder, "data", "kubernetes", name)
}

func (c *controlPlane) start(program string, arguments ...string) {
	log := must(os.OpenFile(filepath.Join(c.folder, "output.log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600))
	defer log.Close()
	process := exec.Command(must(filepath.Abs(program)), arguments...)
	process.Dir, process.Stdout, process.Stderr = c.folder, log, log
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(process.Start())
	c.processes = append(c.processes, process)
}

func (c *controlPlane) kill() {
	for _, process := range c.processes {
		_ = process.Process.Kill()
		_ = process.Wait()
	}
	c.processes = nil
}

func (c *controlPlane) waitUntilReady() {
	waitFor("the API server", 100*time.Millisecond, func() bool {
		// This fails if a process has exited.
		c.memory("VmRSS")
		if _, err := c.authority(); err != nil {
			return false
		}
		if c.admin == nil {
			c.admin = must(kubernetes.NewForConfig(c.config("admin", "system:masters")))
		}
		return c.admin.RESTClient().Get().AbsPath("/readyz").Do(ctx).Error() == nil
	})
}

// memory returns the sum of a field of proc_pid_status(5) over all processes, in MiB.
func (c *controlPlane) memory(field string) (total float64) {
	for _, process := range c.processes {
		status := must(os.ReadFile(fmt.Sprintf("/proc/%d/status", process.Process.Pid)))
		_, rest, found := strings.Cut(string(status), field+":")
		if !found {
			exit(fmt.Errorf("%s has exited", process.Path))
		}
		total += must(strconv.ParseFloat(strings.Fields(rest)[0], 64)) / 1024
	}
	return total
}

func (c *controlPlane) cpuSeconds() (total float64) {
	for _, process := range c.processes {
		total += cpuSeconds(process.Process.Pid)
	}
	return total
}

// cpuSeconds returns the CPU time of a process.
func cpuSeconds(pid int) float64 {
	return parseCPUSeconds(must(os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))))
}

func (c *controlPlane) work() workCounters {
	request := c.admin.RESTClient().Get().AbsPath("/metrics").SetHeader("Accept", "text/plain")
	return readWork(string(must(request.DoRaw(ctx))), c.processes[0].Process.Pid)
}
