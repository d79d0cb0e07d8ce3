# docs/setup/fencing.md. The provider keeps the power state in a file. The only node is never fenced unless that is requested.
bed add m1 worker-2
init --set node-monitor-grace-period=20s
join_node worker-2 --region a
on m1 'echo on >power; cat >provider.yaml' <<END
apiVersion: trireme.io/v1
kind: MachineProviderConfiguration
exec:
  powerOff: [/bin/sh, -c, echo off >/root/power]
  powerState: [/bin/cat, /root/power]
END
printed m1 'when it is back'
bed off worker-2
await_node worker-2 NotReady
printed m1 --power-off
on m1 'grep off power; kubectl describe node worker-2 | grep out-of-service'
