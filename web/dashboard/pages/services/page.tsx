import { Search } from "../../components/controls";
import { Icon } from "../../components/icons";
import { Problem } from "../../components/states";
import { link, navigate } from "../../lib/location";
import type { PageProps } from "../props";
import { Instances } from "./instances";
import { Routes } from "./routes";
import { ServiceList, useServices } from "./summary";
import { useTraffic } from "./traffic";

export function ServicesPage({ parameters, overview }: PageProps) {
  const [service, filter] = [parameters.get("service"), parameters.get("filter") ?? ""];
  const services = useServices();
  const traffic = useTraffic();
  const matches = (...names: string[]) => names.some((name) => name.toLowerCase().includes(filter.toLowerCase()));
  const search = (label: string) => (
    <div class="toolbar">
      <Search label={label} value={filter} onSearch={(text) => navigate(link("services", { service, filter: text }))} />
    </div>
  );
  if (services.error?.code === "no_system_keyspace") {
    return <Problem error={services.error} />;
  }
  return service === null ? (
    <>
      {search("Route or service name")}
      <Routes matches={matches} overview={overview} traffic={traffic} />
      <ServiceList polled={services} matches={matches} traffic={traffic} />
    </>
  ) : (
    <>
      <a class="back" href={link("services")}>
        <Icon name="back" /> All services
      </a>
      {search("Instance, address, node or tag")}
      <Instances service={service} matches={matches} ejected={traffic.ejectedOf(service)} />
    </>
  );
}
