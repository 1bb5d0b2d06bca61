// An operator made with controller-runtime: each Greeting gets a ConfigMap with its text, a status
// and a finalizer. It elects a leader, and serves webhooks for conversion and admission.
package main

import (
	"context"
	"flag"
	"log"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	applycore "k8s.io/client-go/applyconfigurations/core/v1"
	applymeta "k8s.io/client-go/applyconfigurations/meta/v1"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/klog/v2"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
	"sigs.k8s.io/controller-runtime/pkg/webhook"
)

const finalizer = "proofs.test/goodbye"

var (
	v1 = schema.GroupVersion{Group: "proofs.test", Version: "v1"}
	v2 = schema.GroupVersion{Group: "proofs.test", Version: "v2"}
)

func main() {
	port := flag.Int("port", 0, "the port of the webhooks; tls.crt and tls.key are in this folder")
	flag.Parse()
	ctrl.SetLogger(klog.Background())
	scheme.Scheme.AddKnownTypes(v1, &Greeting{}, &GreetingList{})
	scheme.Scheme.AddKnownTypeWithName(v2.WithKind("Greeting"), &GreetingV2{})
	metav1.AddToGroupVersion(scheme.Scheme, v1)
	manager, err := ctrl.NewManager(ctrl.GetConfigOrDie(), ctrl.Options{
		LeaderElection:          true,
		LeaderElectionID:        "greetings",
		LeaderElectionNamespace: "default",
		Metrics:                 metrics.Options{BindAddress: "0"},
		WebhookServer:           webhook.NewServer(webhook.Options{Host: "127.0.0.1", Port: *port, CertDir: "."}),
	})
	must(err)
	must(ctrl.NewWebhookManagedBy(manager, &Greeting{}).WithDefaulter(manners{}).WithValidator(manners{}).Complete())
	greetings := reconcile.AsReconciler(manager.GetClient(), reconciler{manager.GetClient()})
	must(ctrl.NewControllerManagedBy(manager).For(&Greeting{}).Owns(&corev1.ConfigMap{}).Complete(greetings))
	must(manager.Start(ctrl.SetupSignalHandler()))
}

type reconciler struct{ client.Client }

func (r reconciler) Reconcile(ctx context.Context, g *Greeting) (ctrl.Result, error) {
	if g.DeletionTimestamp != nil {
		controllerutil.RemoveFinalizer(g, finalizer)
		return ctrl.Result{}, r.Update(ctx, g)
	}
	if controllerutil.AddFinalizer(g, finalizer) {
		return ctrl.Result{}, r.Update(ctx, g)
	}
	owner := applymeta.OwnerReference().WithAPIVersion(v1.String()).WithKind("Greeting").
		WithName(g.Name).WithUID(g.UID).WithController(true)
	wanted := applycore.ConfigMap(g.Name, g.Namespace).WithOwnerReferences(owner).
		WithData(map[string]string{"text": g.Spec.Text})
	if err := r.Apply(ctx, wanted, client.FieldOwner("operator"), client.ForceOwnership); err != nil {
		return ctrl.Result{}, err
	}
	g.Status.ObservedGeneration = g.Generation
	return ctrl.Result{}, r.Status().Update(ctx, g)
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
