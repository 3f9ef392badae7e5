// Command etcd-go-client lets a test send requests through etcd's Go client.
//
// It answers each line of its input with "held VALUE", "differs VALUE" or "error MESSAGE":
//
//	get KEY
//	put KEY VALUE
//	cas KEY VALUE EXPECTED
//
// The value 0 stands for a missing key. With -leases, it keeps leases alive until its input ends.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/mvccpb"
	etcd "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	requestTimeout = 25 * time.Second
	leaseSeconds   = 60
)

func main() {
	endpoints := flag.String("endpoints", "", "comma-separated addresses or URLs")
	dir := flag.String("tls", "", "directory with ca.crt, tls.crt and tls.key")
	leases := flag.Int("leases", 0, "number of leases to keep alive")
	flag.Parse()
	config := etcd.Config{Endpoints: strings.Split(*endpoints, ","), Logger: zap.NewNop()}
	if *dir != "" {
		config.TLS = reloading(*dir)
	}
	client := must(etcd.New(config))
	if *leases > 0 {
		keepAlive(client, *leases)
		return
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		fmt.Println(request(client, strings.Fields(lines.Text())))
	}
}

// reloading reads the files at each handshake, so that the client follows a rotation of the CA.
func reloading(dir string) *tls.Config {
	file := func(name string) string { return filepath.Join(dir, name) }
	return &tls.Config{
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			pair, err := tls.LoadX509KeyPair(file("tls.crt"), file("tls.key"))
			return &pair, err
		},
		// VerifyConnection replaces the built-in check, whose roots cannot change.
		InsecureSkipVerify: true,
		VerifyConnection: func(state tls.ConnectionState) error {
			options := x509.VerifyOptions{DNSName: state.ServerName, Roots: x509.NewCertPool()}
			options.Roots.AppendCertsFromPEM(must(os.ReadFile(file("ca.crt"))))
			_, err := state.PeerCertificates[0].Verify(options)
			return err
		},
	}
}

func request(client *etcd.Client, words []string) string {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	key := words[1]
	operation := etcd.OpGet(key)
	if words[0] != "get" {
		operation = etcd.OpPut(key, words[2], etcd.WithPrevKV())
	}
	if words[0] == "cas" {
		condition := etcd.Compare(etcd.Value(key), "=", words[3])
		if words[3] == "0" {
			condition = etcd.Compare(etcd.Version(key), "=", 0)
		}
		operation = etcd.OpTxn([]etcd.Cmp{condition}, []etcd.Op{operation}, []etcd.Op{etcd.OpGet(key)})
	}
	response, err := client.Do(ctx, operation)
	switch {
	case err != nil:
		return "error " + err.Error()
	case response.Get() != nil:
		return "held " + value(response.Get().Kvs...)
	case response.Put() != nil:
		return "held " + value(response.Put().PrevKv)
	case response.Txn().Succeeded:
		return "held " + value(response.Txn().Responses[0].GetResponsePut().PrevKv)
	default:
		return "differs " + value(response.Txn().Responses[0].GetResponseRange().Kvs...)
	}
}

func value(pairs ...*mvccpb.KeyValue) string {
	if len(pairs) == 0 || pairs[0] == nil {
		return "0"
	}
	return string(pairs[0].Value)
}

func keepAlive(client *etcd.Client, count int) {
	ctx := context.Background()
	var abandoned atomic.Int64
	var renewed sync.WaitGroup
	renewed.Add(count)
	grants := make(chan struct{}, 200)
	for i := 0; i < count; i++ {
		grants <- struct{}{}
		go func() {
			renewals := must(client.KeepAlive(ctx, must(client.Grant(ctx, leaseSeconds)).ID))
			<-grants
			<-renewals
			renewed.Done()
			for range renewals {
			}
			abandoned.Add(1)
		}()
	}
	renewed.Wait()
	fmt.Println("granted")
	must(io.ReadAll(os.Stdin))
	fmt.Printf("%d alive, %d abandoned\n", len(must(client.Leases(ctx)).Leases), abandoned.Load())
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
