# Prints what a host of churn.rs uses, as lines of `NAME VALUE`.
pid=$(pgrep --oldest --exact trireme)
mebibytes() { { du --summarize --total --block-size=1M --one-file-system "$@" || true; } | awk 'END { print $1 }'; }
count() { { "$@" || true; } | wc -l; }

echo "pid $pid"
echo "memory-mib $(awk '/^RssAnon/ { print int($2 / 1024) }' "/proc/$pid/status")"
echo "descriptors $(count ls "/proc/$pid/fd")"
if [ -d /var/lib/trireme/store ]; then
    echo "store-mib $(mebibytes /var/lib/trireme/store)"
else
    state=(/var/lib/{kubelet,trireme-volumes,containerd,cni} /var/log/{pods,containers} /run/{trireme,netns})
    echo "disk-mib $(mebibytes "${state[@]}")"
    echo "files $(count find "${state[@]}")"
    echo "rule-lines $(count nft list ruleset)"
    echo "routes $(count ip route show table all)"
    echo "mounts $(count cat /proc/1/mountinfo)"
    echo "cgroups $(count find /sys/fs/cgroup -type d -path '*kubepods*')"
fi
