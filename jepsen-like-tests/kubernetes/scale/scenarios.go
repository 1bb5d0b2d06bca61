package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/tools/cache"
)

// startPods creates the pods of all nodes, and waits until they are ready.
func (c *controlPlane) startPods() {
	before := c.work()
	pods, began, cpu := *nodes**podsPerNode, time.Now(), c.cpuSeconds()
	c.createDeployments(pods)
	c.waitForPods(pods)
	_, bytes := c.count("pods", "")
	show(fmt.Sprintf("%d pods of %d bytes are ready after", pods, bytes), time.Since(began).Seconds(), "s")
	show("CPU for each pod", (c.cpuSeconds()-cpu)*1000/float64(pods), "ms")
	c.work().showSince(before, float64(pods))
}

// countLostNodes counts how often the control plane marks a ready node as lost.
func (c *controlPlane) countLostNodes() *atomic.Int64 {
	var lost atomic.Int64
	isLost := func(node any) bool {
		return slices.ContainsFunc(node.(*core.Node).Status.Conditions, func(it core.NodeCondition) bool {
			return it.Type == core.NodeReady && it.Status == core.ConditionUnknown
		})
	}
	_, informer := cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: cache.NewListWatchFromClient(c.admin.CoreV1().RESTClient(), "nodes", "", fields.Everything()),
		ObjectType:    &core.Node{},
		Handler: cache.ResourceEventHandlerFuncs{UpdateFunc: func(before, after any) {
			if isLost(after) && !isLost(before) {
				lost.Add(1)
			}
		}},
	})
	go informer.RunWithContext(ctx)
	return &lost
}

func measureCluster() {
	c := startControlPlane(*nodes)
	lost := c.countLostNodes()
	waitFor("the nodes", time.Second, func() bool { count, _ := c.count("nodes", ""); return count == *nodes })
	finish := startAdministrator(c)
	c.startPods()
	finish()
	events, _ := c.count("events", "")
	require(fmt.Sprintf("peak memory, with %d events", events), c.memory("VmHWM"), 8192, "MiB")

	c.kill()
	began := time.Now()
	c.startEngram(*nodes)
	c.waitUntilReady()
	show("after kill -9: /readyz succeeds after", time.Since(began).Seconds(), "s")
	must(c.admin.AppsV1().Deployments("default").Create(ctx, deployment("late", 1), meta.CreateOptions{}))
	waitFor("a new pod", 200*time.Millisecond, func() bool {
		return must(c.admin.AppsV1().Deployments("default").Get(ctx, "late", meta.GetOptions{})).Status.ReadyReplicas == 1
	})
	show("after kill -9: a new Deployment is ready after", time.Since(began).Seconds(), "s")
	require("after kill -9: peak memory", c.memory("VmHWM"), 8192, "MiB")
	pods, _ := c.count("pods", "")
	requireNone("after kill -9: missing or surplus pods", pods-*nodes**podsPerNode-1)
	requireNone("nodes marked as lost", int(lost.Load()))
}

func measureKubelets() {
	c := startControlPlane(0)
	lost, calls, kubelets := c.countLostNodes(), new(recorder), make([]*kubelet, *nodes)
	inParallel(*nodes, func(number int) { kubelets[number] = startKubelet(c, number, calls) })
	c.startPods()
	// changePods deletes pods, which their Deployments replace, and calls onTick after each deletion.
	changePods := func(onTick func()) {
		began, server, own := time.Now(), c.cpuSeconds(), cpuSeconds(os.Getpid())
		for ticks := time.Tick(time.Second / time.Duration(*changes)); time.Since(began) < *length; <-ticks {
			if pods := kubelets[rand.N(*nodes)].pods.List(); len(pods) > 0 {
				pod := pods[0].(*core.Pod)
				go func() {
					calls.add(timed(func() error {
						return ignoreNotFound(c.admin.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, meta.DeleteOptions{}))
					}))
				}()
			}
			onTick()
		}
		show("CPU of the control plane", (c.cpuSeconds()-server)/time.Since(began).Seconds(), "cores")
		show("CPU of the kubelets", (cpuSeconds(os.Getpid())-own)/time.Since(began).Seconds(), "cores")
	}

	fmt.Printf("%d kubelets, and %d pods replaced each second:\n", *nodes, *changes)
	calls.take()
	finish := startAdministrator(c)
	changePods(func() {})
	calls.checkObjectives("kubelets")
	finish()

	fmt.Println("the same while all kubelets reconnect at once:")
	finish = startAdministrator(c)
	began, waiting := time.Now(), slices.Clone(kubelets)
	var restarts sync.WaitGroup
	for _, k := range kubelets {
		restarts.Go(k.reconnect)
	}
	restarts.Wait()
	changePods(func() {
		if len(waiting) > 0 {
			if waiting = slices.DeleteFunc(waiting, func(k *kubelet) bool { return k.hasSynced() }); len(waiting) == 0 {
				show("all kubelets have their pods after", time.Since(began).Seconds(), "s")
			}
		}
	})
	finish()
	require("kubelets that still lack their pods", float64(len(waiting)), 1, "")
	requireNone("nodes marked as lost", int(lost.Load()))
	show("peak memory", c.memory("VmHWM"), "MiB")
}

// measureChurn replaces a Deployment every ten seconds and rewrites ConfigMaps. Events expire after
// an hour, so a shorter run still includes their growth.
func measureChurn() {
	c := startControlPlane(3)
	deployments, maps := c.admin.AppsV1().Deployments("default"), c.admin.CoreV1().ConfigMaps("default")
	var peaks [8]float64
	began, perDeployment := time.Now(), 10**changes
	for step, ticks := 0, time.Tick(time.Second/time.Duration(*changes)); time.Since(began) < *length; step++ {
		part := min(int(time.Since(began)*8 / *length), 7)
		if peaks[part] == 0 && part > 0 {
			show(fmt.Sprintf("peak memory in part %d of 8", part), peaks[part-1], "MiB")
		}
		peaks[part] = max(peaks[part], c.memory("VmRSS"))
		if number := step / perDeployment; step%perDeployment == 0 {
			must(deployments.Create(ctx, deployment(fmt.Sprint("service-", number), 3), meta.CreateOptions{}))
			check(ignoreNotFound(deployments.Delete(ctx, fmt.Sprint("service-", number-5), meta.DeleteOptions{})))
		}
		data := map[string]string{"settings": fmt.Sprint(rand.Perm(500))}
		must(maps.Create(ctx, &core.ConfigMap{ObjectMeta: meta.ObjectMeta{Name: fmt.Sprint("map-", step)}, Data: data}, meta.CreateOptions{}))
		check(ignoreNotFound(maps.Delete(ctx, fmt.Sprint("map-", step-100), meta.DeleteOptions{})))
		<-ticks
	}
	show("peak memory in part 8 of 8", peaks[7], "MiB")
	require("growth in the last quarter", 100*(slices.Max(peaks[6:])/slices.Max(peaks[:6])-1), 5, "%")
}
