// cert-manager's controllers for Certificates and for issuers of the kinds CA and self-signed, in one namespace.
// Its own main package is a module that is not published. There is no webhook, so a certificate may live for less than an hour.
//
//	cert-manager NAMESPACE
package main

import (
	"context"
	"log"
	"os"
	"time"

	"github.com/cert-manager/cert-manager/pkg/controller"

	// Each registers itself.
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/approver"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/ca"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/selfsigned"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/issuing"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/keymanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/readiness"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/requestmanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/revisionmanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/trigger"
	_ "github.com/cert-manager/cert-manager/pkg/controller/issuers"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/ca"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/selfsigned"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: cert-manager NAMESPACE")
	}
	forever := context.Background()
	contexts := must(controller.NewContextFactory(forever, controller.ContextOptions{
		Kubeconfig: os.Getenv("KUBECONFIG"),
		Namespace:  os.Args[1],
		// No limit on this side.
		KubernetesAPIQPS: -1,
		// After a failure it would wait for an hour.
		CertificateOptions: controller.CertificateOptions{
			CertificateRequestMinimumBackoffDuration: time.Second,
			CertificateRequestMaximumBackoffDuration: 4 * time.Second,
		},
	}))

	for name, create := range controller.Known() {
		loop := must(create(contexts))
		// It waits for its informers.
		go func() { log.Fatalf("%s has ended: %v", name, loop.Run(3, forever)) }()
	}
	// Only those start that a controller has asked for by now.
	informers := must(contexts.Build())
	informers.KubeSharedInformerFactory.Start(forever.Done())
	informers.SharedInformerFactory.Start(forever.Done())
	select {}
}
