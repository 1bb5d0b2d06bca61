// Starts many test clusters at once, as the packages of a large project do. CLUSTERS sets their number.
package starts

import (
	"cmp"
	"context"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
)

// startAndWrite creates a namespace, which fails if another cluster shares the store.
func startAndWrite(t *testing.T) error {
	environment := &envtest.Environment{ControlPlaneStartTimeout: 5 * time.Minute}
	config, err := environment.Start()
	t.Cleanup(func() {
		if err := environment.Stop(); err != nil {
			t.Error(err)
		}
	})
	if err != nil {
		return err
	}
	admin, err := client.New(config, client.Options{})
	if err != nil {
		return err
	}
	return admin.Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "own"}})
}

// awaitSample waits until measure.py, if it runs this test, has sampled the servers.
func awaitSample(ctx context.Context) error {
	request := os.Getenv("SAMPLE_REQUEST")
	if request == "" {
		return nil
	}
	if err := os.WriteFile(request, nil, 0o600); err != nil {
		return err
	}
	return wait.PollUntilContextTimeout(ctx, 10*time.Millisecond, time.Minute, true, func(context.Context) (bool, error) {
		_, err := os.Stat(request)
		return os.IsNotExist(err), nil
	})
}

func TestClustersStartAtOnceAndAreSeparate(t *testing.T) {
	count, err := strconv.Atoi(cmp.Or(os.Getenv("CLUSTERS"), "20"))
	if err != nil || count < 1 {
		t.Fatal("CLUSTERS takes a number from 1")
	}
	var starts sync.WaitGroup
	began := time.Now()
	for range count {
		starts.Go(func() {
			if err := startAndWrite(t); err != nil {
				t.Error(err)
			}
		})
	}
	starts.Wait()
	t.Logf("measured: %d clusters served a write after %.2f s", count, time.Since(began).Seconds())
	if err := awaitSample(t.Context()); err != nil {
		t.Fatalf("measure.py took no sample: %v", err)
	}
}
