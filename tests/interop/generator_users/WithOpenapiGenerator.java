import com.google.gson.Gson;
import java.io.File;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Objects;
import org.openapitools.client.ApiClient;
import org.openapitools.client.api.DefaultApi;
import org.openapitools.client.model.Batch;
import org.openapitools.client.model.BatchOperation;
import org.openapitools.client.model.Operation;
import org.openapitools.client.model.Page;

/** Uses the Java client of openapi-generator, as generated_clients.py describes. */
public class WithOpenapiGenerator {
    public static void main(String[] arguments) throws Exception {
        DefaultApi api = new DefaultApi(new ApiClient().setBasePath(arguments[0]));
        File tea = Files.write(Path.of("tea"), new byte[] {0, -1, 't', 'e', 'a'}).toFile();
        Batch batch = new Batch()
                .addOperationsItem(new BatchOperation().operationBase64("bWlsaw=="))
                .addOperationsItem(new BatchOperation().operationBase64("c3VnYXI="));

        expect(false, api.append("k", tea).getRepeat());
        expect(true, api.append("k", tea).getRepeat());
        expect("0", api.append("k", tea).getOffset());
        expect(2, api.appendBatch(batch, null).getCount().intValue());
        String generation = api.openProducer("till/1").getGeneration();
        expect(null, api.showProducer("till/1").getCursor());
        expect(1L, api.appendNamed("till/1", generation, 0L, null, tea).getNext());
        expect(3L, api.appendNamedBatch("till/1", generation, 1L, batch, "bWFyaw==").getNext());
        expect("bWFyaw==", api.openProducer("till/1").getMarkBase64());

        Page page = api.readPage("oldest", null, 4L, 1);
        while (!page.getOperations().isEmpty()) {
            for (Operation one : page.getOperations()) {
                System.out.println(new Gson().toJson(new Object[] {
                    one.getCursor(), one.getDecree(), one.getIndex(), one.getTimeNs(),
                    one.getOperationBase64(), one.getEndsBatch(), one.getProducer(), one.getSequence(),
                }));
            }
            page = api.readPage(page.getCursor(), null, 4L, 1);
        }
    }

    private static void expect(Object expected, Object found) {
        if (!Objects.equals(expected, found)) {
            throw new AssertionError("expected " + expected + ", found " + found);
        }
    }
}
