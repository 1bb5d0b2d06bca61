package main

import (
	"context"
	"errors"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/controller-runtime/pkg/conversion"
	"sigs.k8s.io/controller-runtime/pkg/webhook/admission"
)

// GreetingStatus is the same in both versions.
type GreetingStatus struct {
	ObservedGeneration int64 `json:"observedGeneration,omitempty"`
}

// Greeting is version v1, which is stored.
type Greeting struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              struct {
		Text string `json:"text,omitempty"`
	} `json:"spec"`
	Status GreetingStatus `json:"status,omitzero"`
}

func (g *Greeting) Hub() {}

func (g *Greeting) DeepCopyObject() runtime.Object {
	out := *g
	out.ObjectMeta = *g.ObjectMeta.DeepCopy()
	return &out
}

// GreetingList is a list in version v1.
type GreetingList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"`
	Items           []Greeting `json:"items"`
}

func (l *GreetingList) DeepCopyObject() runtime.Object {
	out := GreetingList{TypeMeta: l.TypeMeta, ListMeta: *l.ListMeta.DeepCopy()}
	for _, item := range l.Items {
		out.Items = append(out.Items, *item.DeepCopyObject().(*Greeting))
	}
	return &out
}

// GreetingV2 calls the text a message.
type GreetingV2 struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              struct {
		Message string `json:"message,omitempty"`
	} `json:"spec"`
	Status GreetingStatus `json:"status,omitzero"`
}

func (g *GreetingV2) DeepCopyObject() runtime.Object {
	out := *g
	out.ObjectMeta = *g.ObjectMeta.DeepCopy()
	return &out
}

func (g *GreetingV2) ConvertTo(hub conversion.Hub) error {
	v1 := hub.(*Greeting)
	v1.ObjectMeta, v1.Spec.Text, v1.Status = g.ObjectMeta, g.Spec.Message, g.Status
	return nil
}

func (g *GreetingV2) ConvertFrom(hub conversion.Hub) error {
	v1 := hub.(*Greeting)
	g.ObjectMeta, g.Spec.Message, g.Status = v1.ObjectMeta, v1.Spec.Text, v1.Status
	return nil
}

// manners are the admission webhooks. They know v1 alone.
type manners struct{}

func (manners) Default(_ context.Context, g *Greeting) error {
	if g.Spec.Text == "" {
		g.Spec.Text = "hello"
	}
	return nil
}

func (manners) ValidateCreate(_ context.Context, g *Greeting) (admission.Warnings, error) {
	if g.Spec.Text == "rude" {
		return nil, errors.New("be polite")
	}
	return nil, nil
}

func (m manners) ValidateUpdate(ctx context.Context, _, g *Greeting) (admission.Warnings, error) {
	return m.ValidateCreate(ctx, g)
}

func (manners) ValidateDelete(context.Context, *Greeting) (admission.Warnings, error) {
	return nil, nil
}
