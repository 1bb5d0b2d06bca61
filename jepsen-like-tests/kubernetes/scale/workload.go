package main

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// podsPerNamespace and the sizes of the Deployments are those of ClusterLoader2's load test.
const podsPerNamespace = 3000

// createDeployments puts a quarter of the pods in Deployments of 250, a quarter in Deployments of
// 30, and the rest in Deployments of 5.
func (c *controlPlane) createDeployments(pods int) {
	sizes := slices.Concat(slices.Repeat([]int{250}, pods/4/250), slices.Repeat([]int{30}, pods/4/30))
	for rest := pods - pods/4/250*250 - pods/4/30*30; rest > 0; rest -= 5 {
		sizes = append(sizes, min(rest, 5))
	}
	namespaces := (pods + podsPerNamespace - 1) / podsPerNamespace
	inParallel(namespaces, func(number int) {
		name := meta.ObjectMeta{Name: fmt.Sprint("team-", number)}
		must(c.admin.CoreV1().Namespaces().Create(ctx, &core.Namespace{ObjectMeta: name}, meta.CreateOptions{}))
	})
	inParallel(len(sizes), func(number int) {
		client := c.admin.AppsV1().Deployments(fmt.Sprint("team-", number%namespaces))
		must(client.Create(ctx, deployment(fmt.Sprint("service-", number), sizes[number]), meta.CreateOptions{}))
	})
}

// deployment returns a Deployment whose running pods have about 9 kB as JSON.
func deployment(name string, replicas int) *apps.Deployment {
	labels := map[string]string{"app": name, "tier": "backend"}
	requests := core.ResourceList{"cpu": resource.MustParse("50m"), "memory": resource.MustParse("64Mi")}
	template := core.PodTemplateSpec{ObjectMeta: meta.ObjectMeta{Labels: labels}}
	for _, part := range []string{"server", "proxy"} {
		container := core.Container{Name: part, Image: "registry.example/" + name + "/" + part + ":1.0"}
		container.Resources.Requests = requests
		for number := range 12 {
			value := fmt.Sprintf("https://%s-%d.%s.example:8443/api", part, number, name)
			container.Env = append(container.Env, core.EnvVar{Name: fmt.Sprint("BACKEND_URL_", number), Value: value})
		}
		template.Spec.Containers = append(template.Spec.Containers, container)
	}
	spec := apps.DeploymentSpec{Replicas: new(int32(replicas)), Selector: &meta.LabelSelector{MatchLabels: labels}, Template: template}
	return &apps.Deployment{ObjectMeta: meta.ObjectMeta{Name: name}, Spec: spec}
}

// listJSON lists objects as JSON, which costs the server least.
func (c *controlPlane) listJSON(path string, options meta.ListOptions, list any) error {
	request := c.admin.RESTClient().Get().AbsPath(path).SetHeader("Accept", "application/json")
	body, err := request.Param("limit", fmt.Sprint(options.Limit)).Param("fieldSelector", options.FieldSelector).DoRaw(ctx)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, list)
}

// count returns the number of objects and the size of the first, or -1 if the request fails. With a
// selector, it counts at most one object.
func (c *controlPlane) count(resource, selector string) (count, bytes int) {
	var list struct {
		Metadata struct{ RemainingItemCount int }
		Items    []json.RawMessage
	}
	if c.listJSON("/api/v1/"+resource, meta.ListOptions{Limit: 1, FieldSelector: selector}, &list) != nil {
		return -1, 0
	}
	return len(list.Items) + list.Metadata.RemainingItemCount, len(slices.Concat(list.Items...))
}

// waitForPods waits until the Deployments report this many ready pods. It lists them only at the
// end, because that is expensive.
func (c *controlPlane) waitForPods(pods int) {
	reported := time.Now()
	waitFor("the pods", 2*time.Second, func() bool {
		existing, _ := c.count("pods", "")
		if memory := c.memory("VmRSS"); time.Since(reported) > 30*time.Second {
			reported = time.Now()
			fmt.Printf("  %d of %d pods exist, %.0f MiB\n", existing, pods, memory)
		}
		if pending, _ := c.count("pods", "status.phase=Pending"); existing < pods || pending != 0 {
			return false
		}
		var list struct {
			Items []struct{ Status struct{ ReadyReplicas int } }
		}
		err, ready := c.listJSON("/apis/apps/v1/deployments", meta.ListOptions{}, &list), 0
		for _, it := range list.Items {
			ready += it.Status.ReadyReplicas
		}
		return err == nil && ready == pods
	})
}
