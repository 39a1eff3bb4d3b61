// Command kubeadm-copy copies a directory with the function that `kubeadm upgrade` uses for the data
// directory of the running etcd:
//
//	kubeadm-copy SOURCE TARGET
package main

import (
	"log"
	"os"

	"k8s.io/kubernetes/cmd/kubeadm/app/util/files"
)

func main() {
	if err := files.CopyDir(os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}
