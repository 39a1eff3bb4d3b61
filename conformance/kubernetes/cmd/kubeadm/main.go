// Command kubeadm is the unmodified kubeadm with two commands more, which are what `kubeadm join` and
// `kubeadm reset` do for a stacked etcd member:
//
//	kubeadm join-etcd CONFIG MANIFESTS ENDPOINT...   writes its static pod, and waits until it votes
//	kubeadm reset-etcd CONFIG MANIFESTS ENDPOINT...  removes it from the cluster
//
// kubeadm asks the API server for nothing but the pods of etcd there: a fake has one for each ENDPOINT.
package main

import (
	"fmt"
	"os"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/kubernetes/cmd/kubeadm/app"
	"k8s.io/kubernetes/cmd/kubeadm/app/constants"
	etcdphase "k8s.io/kubernetes/cmd/kubeadm/app/phases/etcd"
	"k8s.io/kubernetes/cmd/kubeadm/app/util/config"
	utilerrors "k8s.io/kubernetes/cmd/kubeadm/app/util/errors"
)

func main() {
	if len(os.Args) > 4 && (os.Args[1] == "join-etcd" || os.Args[1] == "reset-etcd") {
		utilerrors.HandleError(changeMember(os.Args[1], os.Args[2], os.Args[3], os.Args[4:]))
		return
	}
	utilerrors.HandleError(app.Run())
}

func changeMember(command, configFile, manifests string, endpoints []string) error {
	options := config.LoadOrDefaultConfigurationOptions{SkipCRIDetect: true}
	node, err := config.LoadInitConfigurationFromFile(configFile, options)
	if err != nil {
		return err
	}
	apiServer := fake.NewClientset(podsOfEtcd(endpoints)...)
	if command == "reset-etcd" {
		return etcdphase.RemoveStackedEtcdMemberFromCluster(apiServer, node)
	}
	return etcdphase.CreateStackedEtcdStaticPodManifestFile(
		apiServer, manifests, "", node.NodeRegistration.Name,
		&node.ClusterConfiguration, &node.LocalAPIEndpoint, false, node.CertificatesDir,
	)
}

func podsOfEtcd(endpoints []string) []runtime.Object {
	var pods []runtime.Object
	for number, endpoint := range endpoints {
		pods = append(pods, &v1.Pod{ObjectMeta: metav1.ObjectMeta{
			Name:        fmt.Sprintf("etcd-%d", number),
			Namespace:   metav1.NamespaceSystem,
			Labels:      map[string]string{"component": constants.Etcd, "tier": constants.ControlPlaneTier},
			Annotations: map[string]string{constants.EtcdAdvertiseClientUrlsAnnotationKey: endpoint},
		}})
	}
	return pods
}
