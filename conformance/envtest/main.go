// Runs controller-runtime's envtest as an operator's tests do: it installs a CRD, and creates,
// updates, watches and deletes an object. TEST_ASSET_ETCD and TEST_ASSET_KUBE_APISERVER name the
// programs. Prints each event.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	extensions "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
)

const timeLimit = 3 * time.Minute

var widgets = &extensions.CustomResourceDefinition{
	ObjectMeta: meta.ObjectMeta{Name: "widgets.example.com"},
	Spec: extensions.CustomResourceDefinitionSpec{
		Group: "example.com",
		Scope: extensions.ClusterScoped,
		Names: extensions.CustomResourceDefinitionNames{Plural: "widgets", Kind: "Widget"},
		Versions: []extensions.CustomResourceDefinitionVersion{{
			Name: "v1", Served: true, Storage: true,
			Schema: &extensions.CustomResourceValidation{
				OpenAPIV3Schema: &extensions.JSONSchemaProps{Type: "object"},
			},
		}},
	},
}

func main() {
	environment := &envtest.Environment{
		UseExistingCluster:       new(false),
		CRDs:                     []*extensions.CustomResourceDefinition{widgets},
		CRDInstallOptions:        envtest.CRDInstallOptions{MaxTime: timeLimit},
		ControlPlaneStartTimeout: timeLimit,
		ControlPlaneStopTimeout:  timeLimit,
	}
	environment.ControlPlane.Etcd = &envtest.Etcd{Err: os.Stderr}
	// Without an address, the API server needs a default route. Nothing connects to this one.
	environment.ControlPlane.GetAPIServer().Configure().Set("advertise-address", "192.0.2.1")
	config, err := environment.Start()
	if err == nil {
		err = exercise(config)
	}
	if err = errors.Join(err, environment.Stop()); err != nil {
		log.Fatal(err)
	}
}

func exercise(config *rest.Config) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeLimit)
	defer cancel()
	api, err := client.NewWithWatch(config, client.Options{})
	if err != nil {
		return err
	}
	list := &unstructured.UnstructuredList{}
	list.SetAPIVersion("example.com/v1")
	list.SetKind("WidgetList")
	if err := api.List(ctx, list); err != nil {
		return err
	}
	since := &meta.ListOptions{ResourceVersion: list.GetResourceVersion()}
	watcher, err := api.Watch(ctx, list, &client.ListOptions{Raw: since})
	if err != nil {
		return err
	}
	defer watcher.Stop()
	if err := change(ctx, api); err != nil {
		return err
	}
	for range 3 {
		fmt.Println((<-watcher.ResultChan()).Type)
	}
	return ctx.Err()
}

func change(ctx context.Context, api client.Client) error {
	widget := &unstructured.Unstructured{}
	widget.SetAPIVersion("example.com/v1")
	widget.SetKind("Widget")
	widget.SetName("first")
	if err := api.Create(ctx, widget); err != nil {
		return err
	}
	stale := widget.DeepCopy()
	widget.SetLabels(map[string]string{"color": "red"})
	if err := api.Update(ctx, widget); err != nil {
		return err
	}
	if err := api.Update(ctx, stale); !apierrors.IsConflict(err) {
		return fmt.Errorf("a stale update must conflict, but returned: %v", err)
	}
	return api.Delete(ctx, widget)
}
