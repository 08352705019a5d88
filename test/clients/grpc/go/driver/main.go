// SPDX-License-Identifier: Apache-2.0

// Command driver makes the calls of stock.py through the generated client. That file describes the arguments and the lines.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"io"
	"log"
	"os"
	"reflect"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"mcomp.internal/stock/generated/apiv1"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func loadCredentials(args []string) credentials.TransportCredentials {
	if len(args) == 0 {
		return insecure.NewCredentials()
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(args[1])))
	return credentials.NewTLS(&tls.Config{ServerName: args[0], RootCAs: roots, Certificates: []tls.Certificate{must(tls.LoadX509KeyPair(args[2], args[3]))}})
}

func call(grid apiv1.GridServiceClient, name string, bytes []byte, trailer *metadata.MD) error {
	ctx, cancel := context.WithTimeout(context.Background(), 240*time.Second)
	defer cancel()
	method := reflect.ValueOf(grid).MethodByName(name)
	request := reflect.New(method.Type().In(1).Elem())
	if err := proto.Unmarshal(bytes, request.Interface().(proto.Message)); err != nil {
		return err
	}
	results := method.Call([]reflect.Value{reflect.ValueOf(ctx), request, reflect.ValueOf(grpc.Trailer(trailer)), reflect.ValueOf(grpc.WaitForReady(true))})
	if err, failed := results[1].Interface().(error); failed {
		return err
	}
	stream, isStream := results[0].Interface().(apiv1.GridService_FetchSnapshotClient)
	if !isStream {
		fmt.Printf("response %x\n", must(proto.Marshal(results[0].Interface().(proto.Message))))
		return nil
	}
	for {
		response, err := stream.Recv()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		fmt.Printf("response %x\n", must(proto.Marshal(response)))
	}
}

func main() {
	grid := apiv1.NewGridServiceClient(must(grpc.NewClient(os.Args[1], grpc.WithTransportCredentials(loadCredentials(os.Args[2:])))))
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		name, request, _ := strings.Cut(lines.Text(), " ")
		var trailer metadata.MD
		result := status.Convert(call(grid, name, must(hex.DecodeString(request)), &trailer))
		fmt.Printf("status %d %s %x\n", result.Code(), strings.Join(trailer.Get("mcomp-outcome"), ","), result.Message())
	}
}
