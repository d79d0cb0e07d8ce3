# docs/workloads/network-policy.md. The page's policy denies the connection, in a cluster that only audits at first.
bed add m1
init --node --set network-policy=audit
on m1 'kubectl create namespace shop; kubectl create namespace data'
page_yaml | on m1 'kubectl apply -f -'
run_pod shop web
run_pod data db
on m1 'kubectl -n data expose pod db --port 5432'
printed m1 network-policy=enforce
retry m1 'trireme explain connection shop/web data/db:5432 -o json | grep "state.*Denied"'
printed m1 'explain connection' >explanation
grep '5432 is denied' explanation
