// The client for nacos-sdk-go 1.x, which speaks HTTP. ../README.md describes its commands and output.
package main

import (
	"bufio"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"log"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/nacos-group/nacos-sdk-go/clients"
	"github.com/nacos-group/nacos-sdk-go/clients/naming_client"
	"github.com/nacos-group/nacos-sdk-go/common/constant"
	"github.com/nacos-group/nacos-sdk-go/model"
	"github.com/nacos-group/nacos-sdk-go/vo"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func split(address string) (string, uint64) {
	parsed := netip.MustParseAddrPort(address)
	return parsed.Addr().String(), uint64(parsed.Port())
}

func join(items []string) string {
	if len(items) == 0 {
		return "-"
	}
	slices.Sort(items)
	return strings.Join(items, ",")
}

// show formats the result of a query. The SDK returns an error for an empty list, so errors are ignored.
func show(instances []model.Instance, _ error) string {
	var items []string
	for _, i := range instances {
		item := fmt.Sprintf("%s:%d/%s/%.0f", i.Ip, i.Port, i.Metadata["version"], i.Weight)
		if !i.Healthy {
			item += "!"
		}
		items = append(items, item)
	}
	return join(items)
}

// commands maps the first word of a line to what the client does with the other words.
type commands map[string]func(arguments []string) (bool, error)

// obey prints READY, and runs the commands from stdin until `quit` or the end of the input.
func obey(known commands) {
	fmt.Println("READY")
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() && lines.Text() != "quit" {
		words := strings.Fields(lines.Text())
		if done, err := known[words[0]](words[1:]); done {
			fmt.Println("OK", words[0])
		} else {
			fmt.Println("FAILED", words[0], err)
		}
	}
}

func settings(servers string) vo.NacosClientParam {
	scheme := "http"
	if files := os.Getenv("NACOS_TLS"); files != "" {
		// This SDK has no settings for TLS, and trusts the certificates of the system.
		os.Setenv("SSL_CERT_FILE", files+"/ca.pem")
		scheme = "https"
	}
	var nodes []constant.ServerConfig
	for _, server := range strings.Split(servers, ",") {
		host, port := split(server)
		nodes = append(nodes, constant.ServerConfig{Scheme: scheme, IpAddr: host, Port: port})
	}
	return vo.NacosClientParam{ServerConfigs: nodes, ClientConfig: &constant.ClientConfig{
		Username:             os.Getenv("NACOS_USERNAME"),
		Password:             os.Getenv("NACOS_PASSWORD"),
		TimeoutMs:            10000,
		LogDir:               "logs",
		CacheDir:             "cache",
		NotLoadCacheAtStart:  true,
		UpdateCacheWhenEmpty: os.Getenv("NACOS_IGNORE_EMPTY") == "",
	}}
}

func publish(naming naming_client.INamingClient, service, address string, beats []string) {
	ip, port := split(address)
	version := "1"
	add := func(port uint64, cluster string, healthy bool) (bool, error) {
		metadata := map[string]string{"version": version}
		if len(beats) > 0 {
			times := strings.Split(beats[0], ",")
			metadata[constant.HEART_BEAT_INTERVAL] = times[0]
			metadata[constant.HEART_BEAT_TIMEOUT] = times[1]
			metadata[constant.IP_DELETE_TIMEOUT] = times[2]
		}
		return naming.RegisterInstance(vo.RegisterInstanceParam{
			ServiceName: service, Ip: ip, Port: port, ClusterName: cluster, Metadata: metadata,
			Weight: must(strconv.ParseFloat(version, 64)), Healthy: healthy, Enable: true, Ephemeral: true,
		})
	}
	remove := func(port uint64, cluster string) (bool, error) {
		return naming.DeregisterInstance(vo.DeregisterInstanceParam{
			ServiceName: service, Ip: ip, Port: port, Cluster: cluster, Ephemeral: true,
		})
	}
	register := func([]string) (bool, error) { return add(port, "DEFAULT", true) }

	must(register(nil))
	obey(commands{
		"register": register,
		"update": func(arguments []string) (bool, error) {
			version = arguments[0]
			return register(nil)
		},
		"deregister": func([]string) (bool, error) { return remove(port, "DEFAULT") },
		"batch": func([]string) (bool, error) {
			must(register(nil))
			return add(port+1, "east", false)
		},
		"unbatch": func([]string) (bool, error) { return remove(port+1, "east") },
	})
}

func watch(naming naming_client.INamingClient, service string) {
	all := func() string {
		return show(naming.SelectAllInstances(vo.SelectAllInstancesParam{ServiceName: service}))
	}
	// The arguments of the listener lack the health, so it reads the list that the SDK has stored.
	must(true, naming.Subscribe(&vo.SubscribeParam{
		ServiceName:       service,
		SubscribeCallback: func([]model.SubscribeService, error) { fmt.Println("LIST", all()) },
	}))
	obey(commands{"list": func([]string) (bool, error) {
		fmt.Println("ALL", all())
		return true, nil
	}})
}

func query(naming naming_client.INamingClient, service string) {
	all := vo.SelectAllInstancesParam{ServiceName: service}
	healthy := vo.SelectInstancesParam{ServiceName: service, HealthyOnly: true}
	east := vo.SelectAllInstancesParam{ServiceName: service, Clusters: []string{"east"}}
	services := vo.GetAllServiceInfoParam{PageNo: 1, PageSize: 1000}

	fmt.Println("STATUS ?")
	fmt.Println("ALL", show(naming.SelectAllInstances(all)))
	fmt.Println("HEALTHY", show(naming.SelectInstances(healthy)))
	fmt.Println("EAST", show(naming.SelectAllInstances(east)))
	fmt.Println("SERVICES", join(must(naming.GetAllServicesInfo(services)).Doms))
}

func digest(text string) string {
	if text == "" {
		return "-"
	}
	return fmt.Sprintf("%x", md5.Sum([]byte(text)))
}

func configs(servers string) {
	client := must(clients.NewConfigClient(settings(servers)))
	named := func(id string) vo.ConfigParam { return vo.ConfigParam{DataId: id, Group: "DEFAULT_GROUP"} }
	obey(commands{
		"write": func(arguments []string) (bool, error) {
			config := named(arguments[0])
			config.Content = string(must(base64.StdEncoding.DecodeString(arguments[1])))
			return client.PublishConfig(config)
		},
		"remove": func(arguments []string) (bool, error) { return client.DeleteConfig(named(arguments[0])) },
		"read": func(arguments []string) (bool, error) {
			text, err := client.GetConfig(named(arguments[0]))
			fmt.Println("TEXT", digest(text))
			return err == nil, err
		},
		"listen": func(arguments []string) (bool, error) {
			config := named(arguments[0])
			config.OnChange = func(_, _, id, text string) { fmt.Println("CHANGED", id, digest(text)) }
			err := client.ListenConfig(config)
			return err == nil, err
		},
	})
}

func main() {
	servers, role := os.Args[1], os.Args[2]
	if role == "configs" {
		configs(servers)
		return
	}
	naming, service := must(clients.NewNamingClient(settings(servers))), os.Args[3]
	switch role {
	case "publish":
		publish(naming, service, os.Args[4], os.Args[5:])
	case "watch":
		watch(naming, service)
	case "query":
		query(naming, service)
	}
}
