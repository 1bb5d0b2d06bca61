package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"time"

	coordination "k8s.io/api/coordination/v1"
	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/connrotation"
)

// A kubelet makes the API requests of a node, with client-go and with its own certificate and
// connection. It watches its Node and its pods, renews its Lease, and reports statuses.
type kubelet struct {
	name   string
	client *kubernetes.Clientset
	dialer *connrotation.Dialer
	calls  *recorder
	// The informers of the current connection.
	pods      cache.Store
	hasSynced func() bool
	stop      context.CancelFunc
}

func startKubelet(c *controlPlane, number int, calls *recorder) *kubelet {
	k := &kubelet{name: fmt.Sprint("machine-", number), dialer: connrotation.NewDialer(new(net.Dialer).DialContext), calls: calls}
	config := c.config("system:node:"+k.name, "system:nodes")
	config.Dial, config.UserAgent = k.dialer.DialContext, "kubelet"
	k.client = must(kubernetes.NewForConfig(config))
	capacity := core.ResourceList{"cpu": resource.MustParse("32"), "memory": resource.MustParse("256Gi"), "pods": resource.MustParse("110")}
	node := &core.Node{
		ObjectMeta: meta.ObjectMeta{Name: k.name, Labels: map[string]string{core.LabelHostname: k.name}},
		Status:     core.NodeStatus{Capacity: capacity, Allocatable: capacity, Conditions: nodeConditions()},
	}
	must(k.client.CoreV1().Nodes().Create(ctx, node, meta.CreateOptions{}))
	k.connect()
	go k.sendHeartbeats()
	return k
}

func nodeConditions() []core.NodeCondition {
	return []core.NodeCondition{{Type: core.NodeReady, Status: core.ConditionTrue, LastHeartbeatTime: meta.Now()}}
}

// reconnect drops the connection and lists everything again, as a restarted kubelet does.
func (k *kubelet) reconnect() {
	k.stop()
	k.dialer.CloseAll()
	k.connect()
}

func (k *kubelet) connect() {
	var connected context.Context
	connected, k.stop = context.WithCancel(ctx)
	inform := func(resource, field string, kind runtime.Object, handle func(any)) (cache.Store, func() bool) {
		store, informer := cache.NewInformerWithOptions(cache.InformerOptions{
			ListerWatcher: cache.NewListWatchFromClient(k.client.CoreV1().RESTClient(), resource, "", fields.OneTermEqualSelector(field, k.name)),
			ObjectType:    kind,
			Handler:       cache.ResourceEventHandlerFuncs{AddFunc: handle, UpdateFunc: func(_, it any) { handle(it) }},
			Transform:     shrinkPod,
		})
		go informer.RunWithContext(connected)
		return store, informer.HasSynced
	}
	inform("nodes", "metadata.name", &core.Node{}, func(any) {})
	k.pods, k.hasSynced = inform("pods", "spec.nodeName", &core.Pod{}, func(it any) { k.syncPod(it.(*core.Pod)) })
}

// shrinkPod keeps only the fields that syncPod reads, because one process holds the pods of all nodes.
func shrinkPod(object any) (any, error) {
	if pod, ok := object.(*core.Pod); ok {
		pod.ManagedFields, pod.Labels, pod.OwnerReferences = nil, nil, nil
		if pod.Status = (core.PodStatus{Phase: pod.Status.Phase}); pod.Status.Phase != core.PodPending {
			pod.Spec = core.PodSpec{}
		}
	}
	return object, nil
}

// call sends a request until it succeeds or its object is gone, and records each attempt.
func (k *kubelet) call(request func(context.Context) error) {
	for ; ; time.Sleep(time.Second) {
		result := timed(func() error {
			limited, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()
			return ignoreNotFound(request(limited))
		})
		if k.calls.add(result); result.Error == "" {
			return
		}
	}
}

func ignoreNotFound(err error) error {
	if errors.IsNotFound(err) {
		return nil
	}
	return err
}

// sendHeartbeats renews the Lease every ten seconds, and the Node's status every five minutes.
func (k *kubelet) sendHeartbeats() {
	leases := k.client.CoordinationV1().Leases(core.NamespaceNodeLease)
	spec := coordination.LeaseSpec{HolderIdentity: &k.name, LeaseDurationSeconds: new(int32(40))}
	lease := &coordination.Lease{ObjectMeta: meta.ObjectMeta{Name: k.name}, Spec: spec}
	time.Sleep(rand.N(10 * time.Second))
	for beat, ticks := rand.N(30), time.Tick(10*time.Second); ; beat++ {
		k.call(func(ctx context.Context) error {
			lease.Spec.RenewTime = new(meta.NowMicro())
			stored, err := leases.Update(ctx, lease, meta.UpdateOptions{})
			if err == nil {
				lease = stored
			} else if stored, err := leases.Get(ctx, k.name, meta.GetOptions{}); err == nil {
				lease = stored
			}
			return err
		})
		if beat%30 == 0 {
			k.call(func(ctx context.Context) error {
				_, err := k.client.CoreV1().Nodes().PatchStatus(ctx, k.name, statusPatch(map[string]any{"conditions": nodeConditions()}))
				return err
			})
		}
		<-ticks
	}
}

func statusPatch(status any) []byte { return must(json.Marshal(map[string]any{"status": status})) }

// syncPod reports a new pod as running, and removes a pod that is being deleted.
func (k *kubelet) syncPod(pod *core.Pod) {
	pods := k.client.CoreV1().Pods(pod.Namespace)
	if pod.DeletionTimestamp != nil {
		if *pod.DeletionGracePeriodSeconds > 0 {
			k.call(func(ctx context.Context) error { return pods.Delete(ctx, pod.Name, *meta.NewDeleteOptions(0)) })
		}
	} else if pod.Status.Phase == core.PodPending {
		k.call(func(ctx context.Context) error {
			_, err := pods.Patch(ctx, pod.Name, types.StrategicMergePatchType, statusPatch(runningStatus(pod)), meta.PatchOptions{}, "status")
			return err
		})
	}
}

func runningStatus(pod *core.Pod) core.PodStatus {
	now := meta.Now()
	status := core.PodStatus{Phase: core.PodRunning, StartTime: &now, PodIP: fmt.Sprintf("10.%d.%d.%d", rand.N(90), rand.N(256), rand.N(256))}
	for _, kind := range []core.PodConditionType{core.PodReadyToStartContainers, core.PodInitialized, core.PodReady, core.ContainersReady} {
		status.Conditions = append(status.Conditions, core.PodCondition{Type: kind, Status: core.ConditionTrue, LastTransitionTime: now})
	}
	for _, it := range pod.Spec.Containers {
		status.ContainerStatuses = append(status.ContainerStatuses, core.ContainerStatus{
			Name: it.Name, Image: it.Image, ImageID: it.Image, ContainerID: fmt.Sprintf("containerd://%064x", rand.Uint64()),
			Ready: true, Started: new(true), State: core.ContainerState{Running: &core.ContainerStateRunning{StartedAt: now}},
		})
	}
	return status
}
